"""For tests that start a cluster again after it has stopped."""

from collections.abc import Iterator
from contextlib import contextmanager

from moot.lab.cluster.discovery import RUN, STOPPED
from moot.lab.cluster.folder_lifecycle import create_state_folder
from moot.lab.cluster.lines import encode_line
from moot.lab.cluster.status import Endpoint, SavedCluster
from moot.lab.language.spec import build_spec
from moot.lab.network import addresses


@contextmanager
def low_networks_taken(count: int) -> Iterator[None]:
    """Give a new cluster addresses that no other test takes while it is stopped, by reserving the lower ones.

    Each test needs its own `count`.
    """
    endpoints = {network: Endpoint(f"{network}.1", {}) for network in addresses.NETWORKS[:count]}
    spec = build_spec()
    saved = SavedCluster(original=spec, spec=spec, endpoints=endpoints, exited=[], token="", working_directory="/")
    folder = create_state_folder() / "placeholder"
    folder.mkdir()
    (folder / RUN).touch()
    (folder / STOPPED).write_bytes(encode_line(saved))
    yield
    (folder / STOPPED).unlink()

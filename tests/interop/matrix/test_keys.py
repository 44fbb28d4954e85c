"""Either kind of agent changes the pool's keys. Without encryption, both kinds refuse with the same message."""

import base64
import os

from tests.interop.matrix.variants import KEY, Variant

REFUSALS = {
    "-install": "No keyring to modify (encryption not enabled)",
    "-use": "No keyring to modify (encryption not enabled)",
    "-remove": "No keyring to modify (encryption not enabled)",
    "-list": "Keyring is empty (encryption not enabled)",
}


def refused(variant: Variant, *args: str, reason: str) -> None:
    """Every member refuses for this reason, whichever kind is asked."""
    names = sorted(variant.pool.agents)
    for agent in (variant.actor, variant.observer):
        done = variant.keys(agent, *args)
        assert done.returncode == 1
        refusals = sorted(line.split(maxsplit=2) for line in done.stdout.splitlines() if line.startswith("failed:"))
        assert refusals == [["failed:", name, reason] for name in names]
        assert f"{len(names)}/{len(names)} nodes reported failure" in done.stdout + done.stderr


def all_have_keys(variant: Variant, *keys: str) -> None:
    """Agents of both kinds list just these keys, on all members."""
    for agent in (variant.actor, variant.observer):
        lines = variant.keys(agent, "-list").stdout.splitlines()
        counts = {line.split()[0]: line.split()[1] for line in lines if line.endswith("]")}
        assert counts == dict.fromkeys(keys, "[4/4]")


def test_keys_are_installed_used_and_removed_on_all_members_or_refused(
    variant: Variant, encryption: list[str]
) -> None:
    fresh = base64.b64encode(os.urandom(32)).decode()
    if not encryption:
        for option, reason in REFUSALS.items():
            refused(variant, option if option == "-list" else f"{option}={fresh}", reason=reason)
        return

    def change(args: str, result: str) -> None:
        done = variant.keys(variant.actor, args)
        assert done.returncode == 0, done
        assert result in done.stdout

    all_have_keys(variant, KEY)
    change(f"-install={fresh}", "Successfully installed key!")
    all_have_keys(variant, KEY, fresh)
    change(f"-use={fresh}", "Successfully changed primary key!")
    refused(variant, f"-remove={fresh}", reason="Removing the primary key is not allowed")
    change(f"-remove={KEY}", "Successfully removed key!")
    all_have_keys(variant, fresh)
    event = f"sealed-{variant.kind}"
    variant.actor.output("event", "-coalesce=false", event, "with the new key")
    variant.all_receive(event, "with the new key")
    for args in (f"-install={KEY}", f"-use={KEY}", f"-remove={fresh}"):
        change(args, "Successfully")
    all_have_keys(variant, KEY)

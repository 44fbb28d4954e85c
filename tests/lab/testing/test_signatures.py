"""Tools read signatures, and so evaluate annotations. pytest up to 8.4.0 does that to every installed fixture."""

import inspect

import pytest

import moot.lab
import moot.testing
from moot.lab import pytest_plugin


@pytest.mark.parametrize("module", [moot, moot.lab, moot.testing, pytest_plugin], ids=lambda module: module.__name__)
def test_every_public_function_has_a_signature(module) -> None:
    exported = [getattr(module, name) for name in getattr(module, "__all__", vars(module))]
    methods = [method for each in exported if inspect.isclass(each) for method in vars(each).values()]
    functions = list(filter(inspect.isfunction, map(inspect.unwrap, exported + methods)))
    assert [inspect.signature(function) for function in functions]

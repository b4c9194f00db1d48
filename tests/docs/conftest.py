"""Fixtures for the documentation tests."""

import importlib.util
import sys
from types import ModuleType

import pytest

from tests.support import frozen_time  # noqa: F401 - the examples import freezegun themselves
from tests.support.pages import DOCS


@pytest.fixture(scope="session")
def reference() -> ModuleType:
    """The generator of the reference, as a module."""
    spec = importlib.util.spec_from_file_location("generate_reference", DOCS / "generate_reference.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    sys.modules[spec.name] = module
    spec.loader.exec_module(module)
    return module

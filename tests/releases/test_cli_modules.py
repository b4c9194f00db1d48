"""The module paths of recent releases' CLI can still be imported."""

from importlib import import_module
from importlib.util import find_spec

import pytest

from claim_check_ops._compat.modules import MOVED_MODULES, MOVED_NAMES
from tests.releases.released_code import NEWEST, files_of


@pytest.mark.parametrize("old, new", MOVED_MODULES.items())
def test_an_old_path_gives_the_moved_module(old, new):
    assert import_module(f"claim_check_ops.{old}") is import_module(f"claim_check_ops.{new}")


@pytest.mark.parametrize("old, new_module", MOVED_NAMES.items())
def test_an_old_path_gives_the_moved_name(old, new_module):
    old_module, _, name = old.rpartition(".")
    moved = vars(import_module(f"claim_check_ops.{new_module}"))[name]
    assert getattr(import_module(f"claim_check_ops.{old_module}"), name) is moved


@pytest.mark.parametrize("release", ["0.9", NEWEST])
def test_every_released_module_is_found(release):
    root = files_of(release, "lambda_src", "ops") / "ops"
    modules = [".".join(path.relative_to(root).with_suffix("").parts) for path in root.rglob("[!_]*.py")]
    assert "claim_check_ops.cli" in modules
    assert [module for module in modules if find_spec(module) is None] == []

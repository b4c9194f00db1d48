"""An action runs once its library has been imported, and the import is otherwise unchanged."""

import importlib
import importlib.util
import subprocess
import sys
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from importlib.machinery import SourceFileLoader

import pytest

from claim_check.private_apis.import_hooks import when_imported
from tests.support.waiting import wait_until


@pytest.fixture
def library(tmp_path, monkeypatch):
    """The name of a module that hasn't been imported, and sets ``READY`` in its last line."""
    name = f"library_{uuid.uuid4().hex}"
    (tmp_path / f"{name}.py").write_text("import sys\ngetattr(sys, 'during_import', int)()\nREADY = True\n")
    monkeypatch.syspath_prepend(tmp_path)
    yield name
    sys.modules.pop(name, None)


def watch(name):
    seen = []
    when_imported(name, lambda: seen.append(sys.modules[name].READY))
    return seen


def test_the_action_runs_after_a_later_import_and_at_once_from_then_on(library):
    seen = watch(library)
    assert importlib.util.find_spec(library).loader.get_source(library).endswith("READY = True\n")
    assert seen == []
    module = importlib.import_module(library)
    assert seen == [True]
    assert type(module.__loader__) is type(module.__spec__.loader) is SourceFileLoader
    assert watch(library) == [True]


def test_a_failed_import_runs_no_action_until_it_is_repeated(library, monkeypatch):
    seen = watch(library)
    monkeypatch.setattr(sys, "during_import", lambda: 1 / 0, raising=False)
    with pytest.raises(ZeroDivisionError):
        importlib.import_module(library)
    assert seen == []
    monkeypatch.delattr(sys, "during_import")
    importlib.import_module(library)
    assert seen == [True]


@pytest.mark.parametrize("is_blocked", [False, True])
def test_a_missing_library_raises_the_usual_error(monkeypatch, is_blocked):
    name = f"missing_{uuid.uuid4().hex}"
    if is_blocked:
        monkeypatch.setitem(sys.modules, name, None)
    seen = watch(name)
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module(name)
    assert seen == []


def test_a_test_may_replace_sqlalchemy_with_a_mock():
    program = (
        "import sys, unittest.mock, claim_check.testing\n"
        "sys.modules['sqlalchemy'] = unittest.mock.MagicMock()\n"
        "assert not claim_check.testing.run(lambda message, tx: None).dead_letters"
    )
    subprocess.run([sys.executable, "-c", program], check=True)


def test_the_action_waits_for_an_import_that_another_thread_has_begun(library, monkeypatch):
    may_finish = threading.Event()
    monkeypatch.setattr(sys, "during_import", may_finish.wait, raising=False)
    with ThreadPoolExecutor() as threads:
        threads.submit(importlib.import_module, library)
        wait_until(lambda: library in sys.modules, what="the import to begin", interval=0.001)
        seen = threads.submit(watch, library)
        wait_until(lambda: seen.running() or seen.done(), what="the other thread", interval=0.001)
        may_finish.set()
    assert seen.result() == [True]

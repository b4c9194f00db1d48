"""Lets a test create a construct without an alarm topic, which would otherwise fail synthesis.

Constructs that the examples, the stacks, and a new project create are still checked.

The module that records such alarms is changed when it's imported. Importing it here would add seconds to unit tests.
"""

import sys
import traceback
from importlib.machinery import PathFinder, SourceFileLoader
from pathlib import Path

import pytest

_CHECKED_FOLDERS = tuple(str(Path(__file__).parents[2] / folder) for folder in ("docs", "ops", "stacks"))


class _Importer(SourceFileLoader):
    @classmethod
    def find_spec(cls, name, path, target=None):
        if name != "claim_check_cdk.monitoring.alarm_set":
            return None
        spec = PathFinder.find_spec(name, path, target)
        spec.loader = cls(name, spec.origin)
        return spec

    def exec_module(self, module):
        super().exec_module(module)
        record = module.record

        def only_if_checked(scope, fact):
            callers = (frame.f_code.co_filename for frame, _ in traceback.walk_stack(sys._getframe()))
            is_exempt = isinstance(fact, module.AlarmsWithoutTopic)
            if not is_exempt or any(caller.startswith(_CHECKED_FOLDERS) for caller in callers):
                record(scope, fact)

        module.record = only_if_checked


sys.meta_path.insert(0, _Importer)


@pytest.fixture
def alarms_must_notify(monkeypatch):
    """Check the test's own constructs too."""
    monkeypatch.setitem(globals(), "_CHECKED_FOLDERS", "")

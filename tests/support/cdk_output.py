"""Shows what the CDK prints with the test that caused it, like any other captured output.

Many tests cause CDK warnings on purpose. jsii forwards them from a thread, which can run between two tests, while
pytest isn't capturing. So ``jsii_node.sh`` writes them to a file, which is complete as soon as a call returns.
"""

import os
import sys
from pathlib import Path

import pytest


class CdkOutput:
    """A plugin that starts the CDK with ``jsii_node.sh``, and adds its output to each report."""

    def __init__(self):
        os.environ["JSII_NODE"] = str(Path(__file__).with_name("jsii_node.sh"))
        os.environ["CDK_DISABLE_STACK_TRACE"] = "true"  # of an app in Python, it names only the CDK's own runtime
        self._file = Path(os.environ["TMPDIR"], f"cdk-output-{os.getpid()}").open("w+", errors="replace")  # noqa: SIM115 - closed when pytest ends

    @pytest.hookimpl(wrapper=True)
    def pytest_make_collect_report(self):
        report = yield
        if output := self._file.read():
            report.sections.append(("Captured CDK stderr", output))
        return report

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_makereport(self, item, call):
        item.add_report_section(call.when, "CDK stderr", self._file.read())

    def pytest_unconfigure(self):
        with self._file:
            sys.stderr.write(self._file.read())

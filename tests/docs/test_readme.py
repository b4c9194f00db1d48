"""The README, and the fork and the stacks that it links to."""

import os
import re
import runpy
import shutil
import signal
import subprocess
import sys
from functools import partial
from pathlib import Path

import aws_cdk as cdk
import pytest
from aws_cdk.assertions import Match, Template

from claim_check import testing
from claim_check.spec.limits import DEFAULT_RETRY_SECONDS
from claim_check_cdk import ClaimCheckPipeline, FifoOptions
from tests.support.examples import load
from tests.support.pages import DOCS, EXAMPLES, ROOT, blocks
from tests.support.templates import with_silent_alarms
from tests.support.waiting import wait_until

PAGE = ROOT / "README.md"
BASH = ("bash", "-ec")
TEXT = PAGE.read_text(encoding="utf-8")


def test_the_readme_template_test_passes() -> None:
    load("readme/test_template.py").test_payloads_outlive_their_messages()


def test_the_example_handles_one_message_outlasts_an_outage_and_notifies(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cdk, "App", partial(cdk.App, context={"aws:cdk:bundling-stacks": []}))
    pipeline = runpy.run_path(str(EXAMPLES / "readme" / "app.py"))["pipeline"]
    assert pipeline.consumer_environment()["CLAIM_CHECK_ONE_MESSAGE"] == "true"
    assert pipeline.consumer_environment()["CLAIM_CHECK_RETRY_FOR_SECONDS"] == str(DEFAULT_RETRY_SECONDS)
    template = Template.from_stack(cdk.Stack.of(pipeline))
    silent = template.find_resources("AWS::CloudWatch::Alarm", {"Properties": {"AlarmActions": Match.absent()}})
    assert silent == {}
    template.has_resource_properties("AWS::SNS::Subscription", {"Protocol": "email"})


def test_the_readme_gives_the_idle_cost_of_the_generated_table() -> None:
    costs = (DOCS / "deploy" / "cost-and-scale.md").read_text(encoding="utf-8")
    (computed,) = re.findall(r"\| `Plain` .*\*\*([\d.]+)\*\*", costs)
    assert re.findall(r"([\d.]+) USD a month", TEXT) == [computed]
    assert float(computed) < 3


def test_the_fifo_argument_creates_a_fifo_queue_and_its_dlq() -> None:
    (argument,) = re.findall(r"Pass `fifo=(.*?)`", TEXT)
    stack = cdk.Stack(with_silent_alarms(cdk.App(context={"aws:cdk:bundling-stacks": []})), "Sales")
    ClaimCheckPipeline(stack, "Pipeline", fifo=eval(argument, {"FifoOptions": FifoOptions}))  # noqa: S307 - our own page
    Template.from_stack(stack).resource_properties_count_is("AWS::SQS::Queue", {"FifoQueue": True}, 2)


def test_the_handler_rejects_ambiguous_numbers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TOTALS_TABLE", "totals")
    handle = load("readme/sales/handler.py").handle
    result = testing.run(handle, b"shop;amount\na;1.250\nb;2.000\n", content_type="text/csv")
    assert result.dead_lettered
    assert "ambiguous" in str(result.error)


def test_a_test_can_import_the_handler_with_the_conftest(tmp_path: Path) -> None:
    shutil.copytree(EXAMPLES / "readme", tmp_path, dirs_exist_ok=True)
    (tmp_path / "test_handler.py").write_text("from sales.handler import handle\n\ndef test_it(): assert handle\n")
    command = [sys.executable, "-m", "pytest", "-q", "test_handler.py"]
    done = subprocess.run(command, cwd=tmp_path, env={}, capture_output=True, text=True, check=False)
    assert "1 passed" in done.stdout, done.stdout


@pytest.mark.integration
@pytest.mark.slow
def test_the_example_runs_as_shown_from_an_empty_folder(tmp_path: Path) -> None:
    shown = [block.text for block in blocks() if block.page == PAGE]
    start = next(index for index, text in enumerate(shown) if "Producer.from_stack(" in text)
    publisher, handler, app, first_shell, second_shell, record = shown[start : start + 6]
    project, log = tmp_path / "project", tmp_path / "first shell"
    (project / "sales").mkdir(parents=True)
    for name, text in {"sales/handler.py": handler, "app.py": app, "publish.py": publisher}.items():
        (project / name).write_text(text)
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    shell = {"cwd": project, "env": os.environ | {"PATH": path, "COLUMNS": "200"}, "text": True}

    def output_of(lines: str) -> str:
        done = subprocess.run([*BASH, lines], **shell, capture_output=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    with (
        log.open("w") as out,
        subprocess.Popen([*BASH, first_shell], **shell, stdout=out, stderr=out, start_new_session=True) as up,
    ):
        try:
            wait_until(lambda: "no_proxy" in log.read_text() or up.poll() is not None, what="local up", timeout=600)
            assert up.poll() is None, log.read_text()
            printed = [line.strip() for line in output_of(second_shell).splitlines()]
            assert printed.count("2026-07  completed  july.csv") == 2
            assert set(record.splitlines()) <= set(printed)
            pasted = "\n".join(re.findall(r"^ *(?:unset|export) .*", log.read_text(), re.MULTILINE))
            output_of(f"{pasted}\npython publish.py")
            assert output_of(f"{pasted}\npython -c '{READ_TOTALS}'") == "195.75\n"
        finally:
            if up.poll() is None:
                os.killpg(up.pid, signal.SIGTERM)


READ_TOTALS = """
import boto3
(table,) = (table for table in boto3.resource("dynamodb").tables.all() if "Totals" in table.name)
print(*(row["amount"] for row in table.scan()["Items"]))
"""


def test_every_example_stack_is_listed() -> None:
    stacks = {f"stacks/examples/{path.name}" for path in (ROOT / "stacks" / "examples").glob("*_stack.py")}
    page = (DOCS / "deploy" / "example-stacks.md").read_text(encoding="utf-8")
    assert set(re.findall(r"^\| \[\w+\]\(\.\./\.\./(stacks/examples/\w+\.py)\)", page, re.MULTILINE)) == stacks


# --- Figures ----------------------------------------------------------------------------------------------------------
# The measured figures in the README and the reference agree with the benchmarks.


BENCHMARKS = DOCS / "benchmarks.md"


@pytest.mark.parametrize(
    "claim, row",
    [
        (
            r"at most ([\d.]+) times as long as with Powertools .* a 100 MB file",
            r"Powertools \| A 100 MB file, 512 MiB",
        ),
        (r"A small message takes at most ([\d.]+) times as long", r"Powertools \| A small message, 512 MiB"),
        (r"staging .* up to ([\d.]+) times the CPU time", r"Worst: Staging vs\. plain code \| [^|]+"),
    ],
    ids=["file", "small message", "worst"],
)
def test_each_speed_in_the_readme_is_a_close_bound_on_its_benchmark(claim, row) -> None:
    (bound,) = map(float, re.findall(claim, PAGE.read_text(encoding="utf-8")))
    (measured,) = map(float, re.findall(rf"{row} \| ([\d.]+)", BENCHMARKS.read_text(encoding="utf-8")))
    assert bound / 2 < measured <= bound


def test_the_validation_time_is_calculated_from_its_benchmark() -> None:
    benchmarks = BENCHMARKS.read_text(encoding="utf-8")
    (ms_for_50_000_rows,) = re.findall(r"Dataclasses with a stated format \| ([\d.]+) ms", benchmarks)
    reference = (DOCS / "reference" / "file-formats.md").read_text(encoding="utf-8")
    (stated,) = re.findall(r"2 million rows takes about (\d+) seconds", reference)
    on_one_core = float(ms_for_50_000_rows) / 1000 * 2_000_000 / 50_000
    cores_at_512_mib = 512 / 1769
    assert int(stated) == pytest.approx(on_one_core / cores_at_512_mib, rel=0.25)

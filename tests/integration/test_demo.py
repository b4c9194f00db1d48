"""`make drill` and `make run` check their results."""

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from claim_check.spec.limits import KIB, MIB
from claim_check_ops.local import EmbeddedAws
from claim_check_ops.operations.dlq.pace import Limit
from claim_check_ops.operations.dlq.report import Moved, Report
from tests.support.cli import run_cli
from tests.support.demo_code import Deployment, DrillRun, Mix, Read, peak
from tests.support.demo_code import demo_main as command
from tests.support.deployed import deploy

# --- Drill ------------------------------------------------------------------------------------------------------------
# A small replay drill on the deployed documents pipeline; `make drill` is the large one.


@pytest.mark.integration
@pytest.mark.slow
def test_rate_limited_redrive_applies_each_effect_once(documents: Deployment) -> None:
    """Counted at S3's own door, and in the consumer's records."""
    mix = Mix(claims=30, smallest=256 * KIB, largest=MIB, inline=10, each=2)
    run = DrillRun(documents, mix, Limit(rate=10.0, bytes_per_second=4 * MIB))
    run.execute(lambda *_: None)
    assert run.problems == [], run.document()
    assert run.succeeded
    assert len(run.reads) >= 30
    assert run.reports[0].seconds > 3, "the limits were felt"


def drilled(reads: list[Read], *, moved: int = 1) -> DrillRun:
    """A drill whose reads are these, judged by its limits; nothing is deployed."""
    run = DrillRun(None, Mix(largest=MIB), Limit(rate=1.0, bytes_per_second=1.0 * MIB))  # type: ignore[arg-type]
    report = Report("drill-1", moved=[Moved("m", "e", "c", "q", MIB)] * moved)
    run.reports, run.reads = [report], reads
    run._judge_limits()
    return run


def test_the_redrive_drill_reports_no_problems_when_s3_reads_stay_within_the_rate_limits() -> None:
    assert drilled([Read(float(number), MIB) for number in range(30)]).problems == []


@pytest.mark.parametrize(
    "reads, words",
    [
        ([], "no payload was read"),
        ([Read(number / 2, 1) for number in range(60)], "GETs within 10 s"),
        ([Read(float(number), 2 * MIB) for number in range(30)], "read within 10 s"),
    ],
    ids=["none", "too many", "too large"],
)
def test_the_replay_drill_fails_when_payloads_are_read_too_fast_or_not_at_all(reads: list[Read], words: str) -> None:
    run = drilled(reads)
    assert any(words in problem for problem in run.problems)
    assert not run.succeeded


def test_the_peak_function_returns_the_most_reads_and_bytes_in_any_time_window() -> None:
    reads = [Read(0.0, 1), Read(1.0, 10), Read(9.9, 100), Read(10.0, 5), Read(25.0, 50)]
    assert peak(reads, 10.0) == (3, 115)
    assert peak([], 10.0) == (0, 0)


# --- Sabotage ---------------------------------------------------------------------------------------------------------
# `make run` fails when something is wrong: the payload of one document is deleted before it is read.


SABOTAGED = "PDF"


@pytest.mark.integration
@pytest.mark.usefixtures("small_files")
def test_demo_run_fails_if_a_payload_is_deleted(
    own_aws: EmbeddedAws, assembly: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    @contextmanager
    def deployed(*_: Any, **__: Any) -> Iterator[tuple[EmbeddedAws, dict[str, Mapping[str, str]]]]:
        name = "claim-check-documents-development"
        yield own_aws, {name: deploy(own_aws, assembly, stacks=[name])[name].outputs}

    monkeypatch.setattr(command, "_deployed", deployed)
    done = run_cli("run", "--json", "--only", "documents", "--sabotage", SABOTAGED, app=command.app)
    assert done.exit_code == 1, done.output
    documents = json.loads(done.stdout)["documents"]
    assert not documents["succeeded"]
    wrong = {row["message"]: row["outcome"] for row in documents["rows"] if row["problems"]}
    assert wrong[SABOTAGED] == "dead-lettered: MissingPayload"
    assert "PNG" not in wrong

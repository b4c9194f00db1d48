"""The protocol holds in every interleaving that the model reaches, and each rule broken on purpose is noticed."""

from __future__ import annotations

import pytest

from tests.support.effort import effort
from tests.support.protocol_model import BUGS, LOADS, SCENARIOS, Scenario, explore, main

pytestmark = pytest.mark.slow

STATES = {"", "IN_PROGRESS", "COMPLETED", "FAILED", "DEAD_LETTERING", "DEAD_LETTERED"}
STEPS = {
    "idle",
    "gate",
    "gate again",
    "alone",
    "set aside",
    "commit",
    "fail",
    "dead_letter",
    "give up",
    "copy",
    "finish",
    "ack",
}


@pytest.mark.parametrize("name", list(SCENARIOS)[: effort(len(SCENARIOS), sample=3)])
def test_no_interleaving_breaks_the_protocol(name: str) -> None:
    found = explore(SCENARIOS[name])
    assert not found.problem, "\n".join([found.problem, *found.trace])
    assert found.rows == STATES, "the model went everywhere"
    assert found.steps >= STEPS
    assert ("refund" in found.steps) == bool(SCENARIOS[name].outages)


@pytest.mark.parametrize("name", list(LOADS)[: effort(len(LOADS), sample=3)])
def test_no_interleaving_applies_a_part_of_a_load_twice_or_skips_it(name: str) -> None:
    found = explore(LOADS[name])
    assert not found.problem, "\n".join([found.problem, *found.trace])
    assert found.rows == STATES, "the model went everywhere"
    assert found.steps >= STEPS | {"advance"}
    assert ("late heartbeat" in found.steps) == LOADS[name].heartbeats


@pytest.mark.parametrize("bug", ["part-not-fenced", *(bug for bug in BUGS if bug.endswith("-position"))])
def test_the_model_checker_detects_a_duplicate_write_when_a_bug_is_injected_into_a_load(bug: str) -> None:
    assert explore(BUGS[bug], bug).problem == "part 1 was applied after part 1"


@pytest.mark.parametrize("bug", BUGS)
def test_the_model_detects_each_injected_bug(bug: str) -> None:
    found = explore(BUGS[bug], bug)
    assert found.problem
    assert found.trace[0] == "start"


@pytest.mark.parametrize(
    "scenario", [one for one in dict.fromkeys(BUGS.values()) if one not in LOADS.values()], ids=str
)
def test_each_bug_scenario_passes_without_the_injected_bug(scenario: Scenario) -> None:
    assert not explore(scenario).problem


def test_the_model_checker_cli_prints_a_counterexample_trace(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--bug", "commit-not-fenced"]) == 1
    lines = capsys.readouterr().out.splitlines()
    assert lines[0].startswith("commit-not-fenced: ")
    assert lines[0].endswith("the effect was applied twice")
    assert lines[1].strip() == "start"


def test_a_single_worker_without_faults_has_a_small_state_space() -> None:
    assert explore(Scenario(workers=1)).states < 100

"""The protocol and a FIFO group's order hold in every interleaving of their models, and each broken rule is noticed."""

import pytest

from tests.support import fifo_model, protocol_model
from tests.support.effort import effort
from tests.support.protocol_model import BUGS, LOADS, SCENARIOS, explore

pytestmark = pytest.mark.slow

MODELS = {"protocol": protocol_model, "fifo": fifo_model}
DEAD_LETTERING = {"DEAD_LETTERING", "DEAD_LETTERED"}
STATES = {"", "IN_PROGRESS", "COMPLETED", "FAILED"} | DEAD_LETTERING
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


@pytest.mark.parametrize("name", list(fifo_model.SCENARIOS)[: effort(len(fifo_model.SCENARIOS), sample=3)])
def test_no_interleaving_breaks_the_order_of_a_group(name: str) -> None:
    scenario = fifo_model.SCENARIOS[name]
    found = fifo_model.explore(scenario)
    assert not found.problem, "\n".join([found.problem, *found.trace])
    assert found.rows == (STATES - DEAD_LETTERING if scenario.blocks else STATES), "the model went everywhere"
    assert found.steps >= {"idle", "gate", "commit", "fail", "answer"}
    assert ("copy" in found.steps) != scenario.blocks
    assert {"gate again", "refund"} <= found.steps or not scenario.outages
    assert {"alone", "set aside"} <= found.steps
    assert found.partial_receives, "part of the group was delivered while the rest was hidden"
    assert found.split_states or scenario.workers == 1, "two workers held different parts of the group"


@pytest.mark.parametrize("bug", ["part-not-fenced", *(bug for bug in BUGS if bug.endswith("-position"))])
def test_the_model_checker_detects_a_duplicate_write_when_a_bug_is_injected_into_a_load(bug: str) -> None:
    assert explore(BUGS[bug], bug).problem == "part 1 was applied after part 1"


@pytest.mark.parametrize("name, bug", [(name, bug) for name, model in MODELS.items() for bug in model.BUGS])
def test_the_model_detects_each_injected_bug(name: str, bug: str) -> None:
    model = MODELS[name]
    found = model.explore(model.BUGS[bug], bug)
    assert found.problem
    assert found.trace[0] == "start"


@pytest.mark.parametrize(
    "name, scenario",
    [
        (name, scenario)
        for name, model in MODELS.items()
        for scenario in dict.fromkeys(model.BUGS.values())
        if scenario not in LOADS.values()
    ],
    ids=str,
)
def test_each_bug_scenario_passes_without_the_injected_bug(name: str, scenario: object) -> None:
    assert not MODELS[name].explore(scenario).problem


@pytest.mark.parametrize(
    "name, bug, problem",
    [("protocol", "commit-not-fenced", "the effect was applied twice"), ("fifo", "tail-is-acked", "[1] lost")],
)
def test_the_model_checker_cli_prints_a_counterexample_trace(
    name: str, bug: str, problem: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert MODELS[name].main(["--bug", bug]) == 1
    lines = capsys.readouterr().out.splitlines()
    assert lines[0].startswith(f"{bug}: ")
    assert lines[0].endswith(problem)
    assert lines[1].strip() == "start"


@pytest.mark.parametrize("name, limit", [("protocol", 100), ("fifo", 1000)])
def test_a_single_worker_without_faults_has_a_small_state_space(name: str, limit: int) -> None:
    model = MODELS[name]
    assert model.explore(model.Scenario(workers=1)).states < limit

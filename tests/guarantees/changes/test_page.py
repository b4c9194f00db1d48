"""The page "Change a running pipeline" and the drill's cases have the same changes and the same steps."""

import re

import pytest

from tests.guarantees.changes.cases import CASES
from tests.support.pages import DOCS, prose, section

_PAGE = DOCS / "deploy" / "change-a-running-pipeline.md"
_ROWS = re.findall(r"^\| (.+) \| .+ \|$", section(_PAGE, "Changes that take one deployment"), re.MULTILINE)[1:]
_SECTIONS = re.findall(r"^##+ ([^\n]+)\n(.*?)(?=^##|\Z)", prose(_PAGE), re.DOTALL | re.MULTILINE)
STEPS = {title: [] for title in _ROWS} | {
    title: steps for title, text in _SECTIONS if (steps := re.findall(r"^\d\. (.+)$", text, re.MULTILINE))
}
"""The numbered steps of each change. A change that takes one deployment has none."""


@pytest.mark.parametrize("name", CASES)
def test_each_tested_stack_change_has_the_steps_that_the_page_lists(name):
    case = CASES[name]
    (steps,) = (steps for title, steps in STEPS.items() if case.title in title)
    for text, words in zip(steps, [words for step in case.steps for words in step.words], strict=True):
        assert words in text
    assert (case.shortcut_fails is None) == (steps == [])


def test_all_but_five_procedures_on_the_page_have_a_test_case():
    """The two moves have no steps that keep a repeated event from being applied again."""
    without_case = [title for title in STEPS if not any(case.title in title for case in CASES.values())]
    assert without_case == [
        "Move the inbox",
        "Update other stacks",
        "Move to a new pipeline",
        "Remove `provisioned_pollers`",
        "Change `tenant_groups`",
    ]

"""The table in "Change a running pipeline" and the drill's cases have the same changes and the same steps."""

import re

import pytest

from tests.changes.cases import CASES, JUST_DEPLOY
from tests.support.pages import DOCS, section

_SECTION = section(DOCS / "deploy" / "change-a-running-pipeline.md", "Steps for each change")
ROWS = dict(re.findall(r"^\| (.+) \| (.+) \|$", _SECTION, re.MULTILINE)[1:])


@pytest.mark.parametrize("name", CASES)
def test_each_tested_stack_change_has_the_steps_that_the_page_lists(name):
    case = CASES[name]
    (steps,) = (text.split("<br>") for change, text in ROWS.items() if case.row in change)
    for text, step in zip(steps, case.steps, strict=True):
        assert step.words in text
    assert (case.shortcut_fails is None) == steps[0].startswith(JUST_DEPLOY)


def test_all_but_three_changes_on_the_page_have_a_test_case():
    """The last two have no steps that keep a repeated event from being applied again."""
    without_case = [change for change in ROWS if not any(case.row in change for case in CASES.values())]
    assert without_case == [
        "Remove `provisioned_pollers`",
        "Move the inbox to PostgreSQL, or to another table",
        "Rename a consumer, its construct, or its stack",
    ]

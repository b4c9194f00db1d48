"""The pages count the example stacks as ``cdk list`` does."""

import re
from pathlib import Path

import pytest

from tests.support.templates import call_app

ROOT = Path(__file__).resolve().parents[2]
NUMBERS = {"four": 4, "five": 5, "six": 6, "seven": 7}


@pytest.mark.slow
def test_pages_count_the_stacks_that_the_app_has_by_default(tmp_path):
    call_app(tmp_path)
    stacks = len(list(tmp_path.glob("*.template.json")))
    for page in ("README.md", "docs/deploy/example-stacks.md"):
        counts = re.findall(rf"({'|'.join(NUMBERS)}) \[?example stacks", (ROOT / page).read_text(encoding="utf-8"))
        assert {NUMBERS[count] for count in counts} == {stacks}, page

"""The commands in the runbook and in the pages that it refers operators to."""

import re
from pathlib import Path

_DOCS = Path(__file__).parents[2] / "docs"
RUNBOOK = (_DOCS / "runbook.md").read_text(encoding="utf-8")
RECOVERY = (_DOCS / "operate" / "recovery.md").read_text(encoding="utf-8")
DAY_TO_DAY = (_DOCS / "operate" / "day-to-day.md").read_text(encoding="utf-8")
ERASE = (_DOCS / "deploy" / "erase.md").read_text(encoding="utf-8")

_COMMAND = re.compile(r"`((?:claim-check|aws|cdk) [^`\n]+)`|^(?: {4})?((?:claim-check|aws|cdk) .+)$", re.MULTILINE)
_SCRIPT = re.compile(r"^<!-- include: [^\n]*\n```.*?^```$", re.DOTALL | re.MULTILINE)


def commands_in(text: str) -> list[str]:
    """The commands in prose and in fenced blocks, including the blocks in list items.

    A command that is indented further is sample output. Included scripts have tests of their own.
    """
    return [inline or line for inline, line in _COMMAND.findall(_SCRIPT.sub("", text))]


def commands(heading: str, part: str) -> list[str]:
    """The commands in one part of a runbook section, such as ``Check`` or ``Fix``."""
    return commands_in(section(heading).partition(f"\n**{part}:**")[2].partition("\n**")[0])


def steps(heading: str) -> list[list[str]]:
    """The commands in each numbered step of a runbook section."""
    return [commands_in(step) for step in re.split(r"^\d+\. ", section(heading), flags=re.MULTILINE)[1:]]


def section(heading: str, page: str = RUNBOOK + RECOVERY) -> str:
    """The text between a heading and the next one."""
    (text,) = re.findall(rf"^##+ {re.escape(heading)}\n(.*?)(?=^##+ |\Z)", page, re.DOTALL | re.MULTILINE)
    return str(text)


def erasure_commands() -> list[str]:
    """The dry run that erasing the tenant ``acme`` starts with, and the command that erases it."""
    lines = [line for line in commands_in(ERASE) if line.startswith("claim-check erase --")]
    return [line.partition(" --json")[0] for line in lines[:2]]


def row_about(title: str) -> str:
    """The runbook's table row whose first cell contains ``title``."""
    (row,) = [line for line in RUNBOOK.splitlines() if line.startswith("|") and title in line.split("|")[1]]
    return row


def with_links(advice: str) -> str:
    """A page's or a command's advice, followed by the sections and table rows that its links lead to."""
    targets = {anchor: row for row, anchor in re.findall(r'^(\| <a id="([\w-]+)">.+)$', RUNBOOK, re.MULTILINE)}
    headings = re.findall(r"^##+ (.+)$", RUNBOOK + RECOVERY, re.MULTILINE)
    targets |= {one.lower().replace(" ", "-"): section(one) for one in headings}
    for anchor in re.findall(r"docs/(?:runbook|operate/recovery)\.md#([\w-]+)", advice):
        advice += targets[anchor]
    return advice + "".join(
        targets.get(anchor, "") for anchor in re.findall(r"\]\((?:operate/recovery\.md)?#([\w-]+)\)", advice)
    )

"""Keeps what an operation decides apart from how it's worded.

An operation reports a `Note`, which is a code and its facts. The codes are the rows of a `Code` table in the
operation's ``wording`` module, with one sentence each. To act on a note, test its code, and never its text.

A sentence is a template for `str.format`, with a few more formats:

- ``{count:file is|files are}`` gives "1 file is" or "2,000 files are".
- ``{since:time}`` formats epoch seconds, ``{kept:duration}`` seconds, and ``{file:size}`` bytes.
- ``{run[dlq list --all]}`` gives that command, with the running command's account and component.

If the advice depends on the situation, link to the runbook instead of adding a code for each combination.
"""

from collections.abc import Callable
from enum import Enum
from string import Formatter
from typing import Any, Final

from claim_check_ops.shell.suggestions import suggest
from claim_check_ops.shell.text import counted, format_duration, format_size, iso

_UNITS: Final[dict[str, Callable[[float], str]]] = {"time": iso, "duration": format_duration, "size": format_size}


class Code(Enum):
    """The base of a table of codes. A table can have more columns, if it sets ``sentence`` in its own constructor."""

    def __init__(self, sentence: str) -> None:
        self.sentence = sentence


class Note[CodeT: Code]:
    """A code, and the facts that its sentence needs. A fact can be another note."""

    def __init__(self, code: CodeT, /, **facts: Any) -> None:
        self.code: Final = code
        self.facts: Final = facts

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Note) and (self.code, self.facts) == (other.code, other.facts)

    def __hash__(self) -> int:
        return hash(self.code)

    def __str__(self) -> str:
        return self.fill(self.code.sentence)

    def fill(self, template: str) -> str:
        return _Formatter().format(template, run=_Commands(), **self.facts)


class _Formatter(Formatter):
    def format_field(self, value: Any, format_spec: str) -> str:
        if "|" in format_spec:
            return counted(value, *format_spec.split("|"))
        if format_spec in _UNITS:
            return _UNITS[format_spec](value)
        return format(value, format_spec)


class _Commands:
    def __getitem__(self, words: str) -> str:
        return suggest(words)

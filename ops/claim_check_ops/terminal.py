"""What all commands share: exit codes, and how results, times and errors are printed."""

from __future__ import annotations

import json
import os
import re
import shutil
import socket
import sys
import textwrap
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from copy import deepcopy
from datetime import UTC, datetime
from decimal import Decimal
from typing import Annotated, Any, Final

import typer
from botocore.exceptions import BotoCoreError, ClientError
from rich.box import SIMPLE_HEAD
from rich.console import Console, JustifyMethod
from rich.table import Table
from rich.text import Text

from claim_check.errors import ClaimCheckError, InvalidEvent, InvalidSetting
from claim_check.messages.envelope import format_time
from claim_check_ops.aws import explained

FAILED: Final = 1
"""Something failed or needs attention."""

WRONG_USE: Final = 2
INTERRUPTED: Final = 130

PROGRESS_SECONDS: Final = 5.0
"""Between two lines of progress where there is no terminal."""

NOTHING: Final = "-"
"""Printed for a value that does not exist."""

AsJson = Annotated[bool, typer.Option("--json", help="Print JSON.")]

json_editor = ContextVar[Callable[[dict[str, Any]], object] | None]("json_editor", default=None)
"""Changes a copy of each document before the running command prints it as JSON."""

_UNLIMITED: Final = 1_000_000
_UNITS: Final = ((86_400, "d"), (3600, "h"), (60, "min"))
_SHELL_WORD: Final = re.compile(r"""(?:"\$\(|\)"|'[^']*'|"[^"]*"|\S)+""")
"""What stays in one line. A command that is substituted, ``"$(…)"``, can break between its own words."""


@contextmanager
def exit_codes(*, failed: int = FAILED, about: str = "", hint: str = "") -> Iterator[None]:
    """Print expected errors in one line, and exit with the code for them.

    ``failed`` is the code if an AWS service refuses a request or does not answer.
    """
    try:
        yield
    except (InvalidSetting, InvalidEvent) as error:
        echo(str(error), err=True)
        raise typer.Exit(WRONG_USE) from error
    except (ClaimCheckError, ClientError, BotoCoreError, PermissionError) as error:
        echo(f"{about}{type(error).__name__}: {explained(error)}{hint}", err=True)
        raise typer.Exit(failed) from error


@contextmanager
def progress(console: Console, text: str) -> Iterator[Callable[[str], None]]:
    """Show what is being done: in one changing line of a terminal, else in a plain line every few seconds."""
    with console.status(Text(text)) as status:
        shown_at = float("-inf")
        if not text:  # short work then prints nothing
            shown_at = time.monotonic()

        def show(text: str) -> None:
            nonlocal shown_at
            line = Text(printable(text.strip())[: console.width - 4])
            if console.is_terminal and line:
                status.update(line)
            elif line and time.monotonic() - shown_at >= PROGRESS_SECONDS:
                shown_at = time.monotonic()
                console.print(line)

        show(text)
        yield show


def printable(text: str) -> str:
    """A text with visible escapes in place of line feeds, terminal escapes and bidirectional controls."""
    return "".join(map(_escaped, text))


def _escaped(character: str) -> str:
    if character.isprintable() or character == "\t":
        return character
    return ascii(character)[1:-1]


def echo(line: str, *, err: bool = False) -> None:
    """Print one line; whatever it holds, it stays one line of text. An error is wrapped for a terminal."""
    parts = [line]
    if err and sys.stderr.isatty() and "\t" not in line:
        parts = wrapped(line)
    for part in parts:
        typer.echo(printable(part), err=err)


def operator() -> str:
    """Who runs the command, in characters that AWS accepts in a tag."""
    name = f"{os.environ.get('USER') or os.environ.get('USERNAME') or 'operator'}@{socket.gethostname()}"
    return re.sub(r"[^\w.@-]", "_", name, flags=re.ASCII)[:100]


def columns() -> int:
    """Width of the terminal. A pipe has no limit, unless its reader sets ``COLUMNS``, as ``watch`` does."""
    if sys.stdout.isatty() or "COLUMNS" in os.environ:
        return shutil.get_terminal_size().columns
    return _UNLIMITED


def wrapped(text: str, *, indent: int = 0) -> list[str]:
    """The lines of a text. A terminal gets several, which break between words, so that ids can be copied."""
    return textwrap.wrap(
        printable(text),
        columns(),
        initial_indent=" " * indent,
        subsequent_indent=" " * (indent + 4),
        break_long_words=False,
        break_on_hyphens=False,
    )


def wrapped_command(command: str, *, indent: int) -> list[str]:
    """The lines of a command that a shell reads as one: they end with a backslash, and never within a quoted text."""
    continued = " \\"
    lines: list[str] = []
    for word in _SHELL_WORD.findall(printable(command)):
        if not lines:
            lines.append(" " * indent + word)
        elif len(f"{lines[-1]} {word}{continued}") <= columns():
            lines[-1] += f" {word}"
        else:
            lines.append(" " * (indent + 4) + word)
    return [line + continued for line in lines[:-1]] + lines[-1:]


def show(document: Mapping[str, Any], *tables: Table | str, as_json: bool, in_place: bool = False) -> None:
    """Print a result: the document as JSON, or tables and lines of text; ``in_place``, as much as the screen holds.

    Lines are wrapped, unless they are indented. A table that is too wide is printed row by row.
    """
    if in_place and sys.stdout.isatty():
        Console().clear()
        if len(tables) > (room := shutil.get_terminal_size().lines - 2):
            tables = (*tables[:room], f"… {counted(len(tables) - room, 'more line')}")
    if as_json:
        typer.echo(json.dumps(_edited(document), indent=2))
        return
    console = Console(width=_UNLIMITED)
    for part in tables:
        if isinstance(part, str):
            _print_text(part)
        elif console.measure(part).maximum > columns():
            for line in _row_by_row(part):
                echo(line)
        else:
            console.print(part)


def _edited(document: Mapping[str, Any]) -> Mapping[str, Any]:
    edit = json_editor.get()
    if edit is None:
        return document
    copy = deepcopy(dict(document))
    edit(copy)
    return copy


def _print_text(text: str) -> None:
    if not text or text[0].isspace():
        echo(text)
        return
    for line in wrapped(text):
        echo(line)


def table(title: str | None, headings: Iterable[str], rows: Iterable[Iterable[object]]) -> Table:
    """A table; None is printed as ``-``.

    ``>`` before a heading aligns its column to the right, ``!`` keeps its values in one line.
    """
    result = Table(title=_title(title), box=SIMPLE_HEAD, title_justify="left", pad_edge=False)
    for heading in headings:
        justify: JustifyMethod = "right" if heading.startswith(">") else "left"
        result.add_column(heading.lstrip(">!"), justify=justify, overflow="fold", no_wrap=heading.startswith("!"))
    for row in rows:
        result.add_row(*map(_cell, row))
    return result


def fields(values: Mapping[str, object], title: str | None = None) -> Table:
    """A table with one line for each value that is set."""
    result = Table(title=_title(title), title_justify="left", box=None, show_header=False, pad_edge=False)
    result.add_column(no_wrap=True)
    result.add_column(overflow="fold")
    for name, value in values.items():
        if value not in (None, ""):
            result.add_row(_cell(name), _cell(value))
    return result


def camel_case(values: Mapping[str, Any]) -> dict[str, Any]:
    """A mapping with its names in camelCase, for JSON."""
    return {name[0] + name.title().replace("_", "")[1:]: value for name, value in values.items()}


def counted(number: int, one: str, many: str | None = None) -> str:
    """A number with words that agree with it: ``counted(n, "row")``, ``counted(n, "row was", "rows were")``."""
    if number == 1:
        return f"1 {one}"
    return f"{number:,} {many or one + 's'}"


def iso(moment: float) -> str:
    """An epoch second as RFC 3339, in whole seconds."""
    return format_time(datetime.fromtimestamp(int(moment), UTC))


def format_duration(seconds: float) -> str:
    """A duration in the largest unit of which there are two: ``45 s``, ``12 min``, ``9.5 h``, ``3.2 d``."""
    for size, unit in _UNITS:
        if seconds >= 2 * size:
            return f"{_three_digits(seconds / size)} {unit}"
    return f"{_three_digits(max(0.0, seconds))} s"


def _three_digits(number: float) -> str:
    """A number with three significant digits, and without an exponent."""
    return f"{Decimal(f'{round(number, 6):.3g}'):f}"


def _row_by_row(wide: Table) -> Iterator[str]:
    """A line for each value: in narrower columns, ids would be folded."""
    yield from wrapped(str(wide.title or ""))
    headings = [str(column.header) for column in wide.columns]
    cells_by_column = [map(str, column.cells) for column in wide.columns]
    for row in zip(*cells_by_column, strict=True):
        if wide.show_header:
            for heading, value in zip(headings, row, strict=True):
                yield from _named_value(heading, value)
            yield ""
        else:
            yield from _named_value(*row)


def _named_value(name: str, value: str) -> list[str]:
    if value == NOTHING:
        return []
    return wrapped(f"{name}: {value}")


def _cell(value: object) -> Text:
    if isinstance(value, Text):
        return Text(printable(value.plain), style=value.style)
    if value in {None, ""}:
        return Text(NOTHING)
    return Text(printable(str(value)))


def _title(title: str | None) -> Text | None:
    if title is None:
        return None
    return Text(printable(title), style="table.title")

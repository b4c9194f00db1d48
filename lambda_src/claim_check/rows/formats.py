"""Tells CSV from JSON Lines, and both from the files that are sent in their place."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import Any, Final, Protocol

from claim_check.errors import InvalidPayload
from claim_check.rows.csv_table import CsvTable
from claim_check.rows.json_lines import JsonLinesTable
from claim_check.rows.models import Model
from claim_check.rows.rejects import InvalidRow
from claim_check.rows.text_file import TextFile, sample

_JSON_DOCUMENT_FIX: Final = "Fix: write one object on each line, or read it with json() or parse()"

_OTHER_FORMATS: Final = (
    (r"(?i)<(?:!doctype|!--|\?xml|html|head|body)", "is an HTML or XML page, not a table. Fix: check the export"),
    (r'\[\s*(?:$|[]{["\d])', f"is a JSON array, not JSON Lines. {_JSON_DOCUMENT_FIX}"),
    (r"\{(?:.*[{[])?$", f"is a JSON document that spans several lines, not JSON Lines. {_JSON_DOCUMENT_FIX}"),
    (r"%PDF-", "is a PDF document, not a table. Fix: export the data as CSV"),
    (r"```", "begins with a Markdown code fence. Fix: remove the lines with ```"),
)
"""Patterns of a first line, and the cause and the fix for each."""


class Table(Protocol):
    """The rows of a file. A record is a row as the format has it.

    Attributes:
        usual_for_numbers: The convention that files of this format tend to have, if any.
        heading: What gives all records their meaning, as a string: under other column names, they are other rows.
    """

    usual_for_numbers: str | None
    heading: str

    def records(self) -> Iterator[tuple[int, Any]]:
        """The line and the record of each row, from the start of the file."""

    def check(self, reject: Callable[[int, InvalidRow], None]) -> int:
        """Pass the line of each row that is malformed or not data to ``reject``, and count all rows."""

    def values(self, record: Any, /) -> dict[str, Any]:  # noqa: ANN401 - depends on the format
        """The values of a checked record, by column."""

    def source(self, record: Any, /) -> str:  # noqa: ANN401 - depends on the format
        """A string that differs whenever the values differ."""


def open_table(file: TextFile, model: Model | None) -> Table:
    """Choose by content, since the content type of a gzipped or uploaded file rarely says what it holds."""
    lines = sample((line for line in file.lines() if not line.isspace()), len)
    if not lines:
        raise InvalidPayload("payload: is empty. Fix: send a CSV file with a header, or JSON Lines")
    for pattern, cause in _OTHER_FORMATS:
        if re.match(pattern, lines[0].strip()):
            raise InvalidPayload(f"payload: {cause}")
    first_content = next((line for line in lines if not line.startswith("//")), "")
    if first_content.lstrip().startswith("{"):
        return JsonLinesTable(file, exact=model is not None)
    return CsvTable(file, lines, model)

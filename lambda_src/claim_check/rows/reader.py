"""What `Message.rows` returns: a file that is checked once, and read as often as needed."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar

from claim_check.errors import InvalidPayload, InvalidSetting
from claim_check.rows.formats import open_table
from claim_check.rows.instances import InstanceBuilder
from claim_check.rows.json_lines import JsonLinesTable
from claim_check.rows.models import Model, dataclass_model
from claim_check.rows.rejects import InvalidRow, Reject
from claim_check.rows.text_file import TextFile

if TYPE_CHECKING:
    import io

    from claim_check.payloads.payload import Payload

_Row_co = TypeVar("_Row_co", covariant=True)

_REJECTS_SHOWN: Final = 3


class Rows(Generic[_Row_co]):
    """The valid rows of a CSV or JSON Lines file. Each iteration starts from the first row.

    Attributes:
        rejects: The invalid rows that were skipped, each with a ``line`` number and a ``reason``.
    """

    def __init__(
        self,
        payload: Payload,
        open_bytes: Callable[[], io.RawIOBase],
        model: type[_Row_co] | None,
        max_rejects: int,
        encoding: str | None,
    ) -> None:
        """Check the whole file."""
        if type(max_rejects) is not int or max_rejects < 0:
            raise InvalidSetting(f"rows(): max_rejects is {max_rejects!r}. Fix: pass a whole number, 0 or more")
        description = None if model is None else _describe(model)
        self.rejects: list[Reject] = []
        self._max_rejects = max_rejects
        self._table = open_table(TextFile(payload, open_bytes, encoding), description)
        row_count = self._table.check(self._reject)
        self._builder = None
        if description is not None:
            is_json = isinstance(self._table, JsonLinesTable)
            self._builder = InstanceBuilder(description, self._table.usual_for_numbers, is_json=is_json)
            self._check_instances(self._builder)
        self.rejects.sort()
        self._rejected_lines = frozenset(reject.line for reject in self.rejects)
        self._length = row_count - len(self.rejects)

    def __len__(self) -> int:
        """The number of accepted rows."""
        return self._length

    def __iter__(self) -> Iterator[_Row_co]:
        """Each accepted row, in the order of the file."""
        for line, record in self._table.records():
            if line not in self._rejected_lines:
                yield self._row(line, record)[0]

    def __claim_check_sources__(self) -> Iterator[tuple[_Row_co, str, int, str]]:
        """For ``tx.load``: each accepted row, its cells whatever the model, its line, and how they were read."""
        heading = self._table.heading
        for line, record in self._table.records():
            if line not in self._rejected_lines:
                row, readings = self._row(line, record)
                yield row, heading + self._table.source(record), line, readings
                heading = ""

    def _row(self, line: int, record: object) -> tuple[Any, str]:
        """A dict or an instance of the model, and the values of its ambiguous cells."""
        values = self._table.values(record)
        if self._builder is None:
            return values, ""
        try:
            return self._builder.build(values)
        except InvalidRow as error:
            raise InvalidPayload(
                f"payload: line {line} was valid when the file was checked, but is not now: {error}. Fix: make the "
                "model's validators depend only on the row"
            ) from error

    def _check_instances(self, builder: InstanceBuilder) -> None:
        """A convention can reject more rows, which then no longer count as evidence for it."""
        needs_check = True
        while needs_check:
            rejected_lines = {reject.line for reject in self.rejects}
            for line, record in self._table.records():
                if line not in rejected_lines:
                    try:
                        builder.check(line, self._table.values(record))
                    except InvalidRow as error:
                        self._reject(line, error)
            needs_check = builder.settle_conventions()

    def _reject(self, line: int, error: InvalidRow) -> None:
        self.rejects.append(Reject(line, str(error)))
        if len(self.rejects) <= self._max_rejects:
            return
        causes = "; ".join(f"line {reject.line}: {reject.reason}" for reject in sorted(self.rejects)[:_REJECTS_SHOWN])
        if self._max_rejects > 0:
            causes = f"more rows are invalid than max_rejects={self._max_rejects} allows, including {causes}"
        raise InvalidPayload(f"payload: {causes}. Fix: correct the file, or raise max_rejects") from error


def _describe(model: object) -> Model:
    if isinstance(model, type) and hasattr(model, "__pydantic_decorators__"):
        from claim_check.rows.pydantic_models import pydantic_model  # noqa: PLC0415 - optional

        return pydantic_model(model)
    if isinstance(model, type) and dataclasses.is_dataclass(model):
        return dataclass_model(model)
    raise InvalidSetting("rows(): the model is not a dataclass or a pydantic 2 model. Fix: pass such a class, or None")

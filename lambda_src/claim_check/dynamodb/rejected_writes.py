"""Explains why DynamoDB rejected a write in a transaction.

Only DynamoDB's message tells the causes apart. It's never passed on, because it can quote an item's values.
"""

import re
from collections.abc import Sequence
from typing import Final

from claim_check.handler.unit_of_work import SAME_ITEM
from claim_check.serialization.values import shown_name
lazy from claim_check.dynamodb.writes import TableWrite

_INDEX_KEY_TYPE: Final = "an index key has the wrong type. Fix: pass the type that the index declares"

_CAUSES: Final = {
    "attribute that does not exist": (
        "the expression reads an attribute that doesn't exist. Fix: use if_not_exists(), or ADD for a counter"
    ),
    "document path provided": (
        "a path leads through a missing map or list. Fix: replace tx.update() with tx.get() and tx.put(), so that you "
        "can create the map or list first, in Python"
    ),
    "incorrect data type|Incorrect operand type|Type mismatch for attribute": (
        "a value or a stored attribute has the wrong type for the expression. Fix: make their types match"
    ),
    "Item size .*exceeded": "the item would exceed 400 KB. Fix: split it, or keep large values in S3",
    "Number (over|under)flow": "a number would be out of range. Fix: keep its magnitude between 1E-130 and 1E+126",
    "multiple operations on one item": f"{SAME_ITEM}. Fix: declare the deployed key in Table(), and make it unique",
    "Nesting Levels": "the item would be nested more than 32 levels deep. Fix: flatten it",
    "index key beyond allowed size|Size limit exceeded for Index Key": (
        "an index key is too long. Fix: use at most 2,048 bytes for a partition key, and 1,024 for a sort key"
    ),
    "Type mismatch for Index Key .* Actual: (?!NULL)": _INDEX_KEY_TYPE,
}
"""The explanation for each pattern in DynamoDB's message. An empty index key causes none of these."""

_UNSUPPORTED_INDEX_KEY: Final = re.compile("index key to unsupported type|Type mismatch for Index Key")
_INDEX_KEY_NAME: Final = re.compile(r"(?:IndexKey:|for Index Key) (.+?)(?: Expected: |$)")
_EMPTY_VALUES: Final = {"empty string value": "", "empty binary value": b"", "Actual: NULL": None}
"""The value that each phrase in DynamoDB's message refers to."""


def explain_rejection(message: str, suspects: Sequence[TableWrite]) -> str:
    """Return the table, cause, and fix for DynamoDB's ``message``, which is about one of the ``suspects``."""
    places = dict.fromkeys(f"{write.action} on table {write.table}" for write in suspects)
    where = " or ".join(places)
    for pattern, cause in _CAUSES.items():
        if re.search(pattern, message):
            return f"{where}: {cause}"
    if hint := _empty_attributes(message, suspects):
        return hint if len(places) == 1 else f"{hint}. {where} failed"
    if _UNSUPPORTED_INDEX_KEY.search(message):
        return f"{where}: {_INDEX_KEY_TYPE}"
    return f"{where} failed"


def _empty_attributes(message: str, suspects: Sequence[TableWrite]) -> str | None:
    """Return a hint if a write has None or empty values, which DynamoDB doesn't allow in index keys.

    Such values are harmless in other attributes, so the hint lists only those that fit DynamoDB's ``message``.
    """
    values = [value for phrase, value in _EMPTY_VALUES.items() if phrase in message] or [None, ""]
    empty = [
        (write.table, name)
        for write in suspects
        for name, value in (write.item or write.values).items()
        if value in values
    ]
    if not empty:
        return None
    if index_key := _INDEX_KEY_NAME.search(message):
        empty = [(table, name) for table, name in empty if name == index_key[1]] or empty
    names_by_table: dict[str, list[str]] = {}
    for table, name in dict.fromkeys(empty):
        names_by_table.setdefault(table, []).append(shown_name(name))
    given = "empty bytes" if b"" in values else "None or an empty string"
    causes = [f"Table {table} was given {given} for {', '.join(names)}. " for table, names in names_by_table.items()]
    return f"{''.join(causes)}Fix: if that is the key of an index, leave the attribute out of the item"

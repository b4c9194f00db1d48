"""Finds a SQLModel row that hasn't loaded its columns, as after a commit. pydantic would write it without them."""

import sys
from typing import Any

from claim_check.serialization.model_subclasses import instances_in


def unloaded_column(model: Any) -> tuple[str, str] | None:
    """Return the class and the field of a column that a model lacks at any depth, or None if there's none.

    Call this before the dump, in which a computed field may load the row after its columns were left out.
    """
    if "sqlmodel" not in sys.modules or not hasattr(type(model), "__pydantic_core_schema__"):
        return None
    for kind, rows, *_ in instances_in(model):
        if getattr(kind, "model_config", {}).get("table") is True:
            for name, field in kind.model_fields.items():
                if not field.exclude and not all(name in vars(row) for row in rows):
                    return kind.__name__, name
    return None

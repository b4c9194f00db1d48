"""Reads IAM policy statements in their JSON form."""

from fnmatch import fnmatchcase
from typing import Any


def listed(value: Any) -> list[Any]:
    """Normalize a policy element, which can be missing, a single value, or a list, to a list."""
    if value is None:
        return []
    return value if isinstance(value, list) else [value]


def covers(statement: dict[str, Any], action: str) -> bool:
    patterns = listed(statement.get("Action", statement.get("NotAction")))
    is_listed = any(fnmatchcase(action.lower(), str(pattern).lower()) for pattern in patterns)
    return is_listed == ("Action" in statement)


def principals_of(statement: dict[str, Any], kind: str) -> list[str]:
    """Return a statement's ``AWS`` or ``Service`` principals. A bare ``*`` counts as an ``AWS`` principal."""
    principal = statement.get("Principal")
    by_kind = principal if isinstance(principal, dict) else {"AWS": principal}
    return [str(name) for name in listed(by_kind.get(kind))]

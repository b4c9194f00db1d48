"""Which keys of a bucket are ingested, and how S3, EventBridge and IAM write that."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import combinations
from typing import Final
from urllib.parse import quote_plus

from claim_check_cdk.shared.arguments import checks_arguments
from claim_check_cdk.shared.tokens import known
from claim_check_cdk.shared.validation import Mistakes

_SAFE: Final = "/!-_.*'()"
"""S3's safe characters besides letters and digits."""


@checks_arguments()
@dataclass(frozen=True, slots=True, kw_only=True)
class KeyFilter:
    """Selects object keys by prefix and suffix. Write both as they appear in the key, without URL encoding.

    Attributes:
        prefix: Match only keys that begin with this string.
        suffix: Match only keys that end with this string.
    """

    prefix: str = ""
    suffix: str = ""

    def overlaps(self, other: KeyFilter) -> bool:
        """Return whether any key could match both filters. S3 rejects overlapping filters for the same event type.

        Two filters overlap if one prefix starts with the other and one suffix ends with the other.
        """
        short_prefix, long_prefix = sorted((self.prefix, other.prefix), key=len)
        short_suffix, long_suffix = sorted((self.suffix, other.suffix), key=len)
        return long_prefix.startswith(short_prefix) and long_suffix.endswith(short_suffix)

    @property
    def pattern(self) -> str:
        """The filter as a wildcard pattern for an IAM resource or condition."""
        return f"{self.prefix}*{self.suffix}"

    def rules(self) -> list[dict[str, str]]:
        """Return the filter as URL-encoded S3 notification rules. The list is empty if all keys match."""
        parts = (("prefix", self.prefix), ("suffix", self.suffix))
        return [{"Name": name, "Value": encoded(value)} for name, value in parts if value]

    def event_pattern(self) -> dict[str, str] | None:
        """Return the filter as an EventBridge pattern, or None if all keys match."""
        if self.prefix and self.suffix:
            # A backslash escapes in a wildcard pattern.
            return {"wildcard": "*".join(text.replace("\\", "\\\\") for text in (self.prefix, self.suffix))}
        if self.prefix:
            return {"prefix": self.prefix}
        return {"suffix": self.suffix} if self.suffix else None

    def __str__(self) -> str:
        """The filter in an error."""
        return f"prefix {self.prefix!r}, suffix {self.suffix!r}"


ALL_KEYS: Final = KeyFilter()


def encoded(text: str) -> str:
    """A prefix or suffix as S3's notifications take it: spaces as ``+``, unsafe characters percent-encoded."""
    return quote_plus(text, safe=_SAFE)


def overlapping(filters: Sequence[KeyFilter]) -> list[tuple[int, int]]:
    """Indexes of all pairs of filters that some key matches both of."""
    pairs = combinations(range(len(filters)), 2)
    return [(first, second) for first, second in pairs if filters[first].overlaps(filters[second])]


def key_patterns(filters: Sequence[KeyFilter]) -> list[dict[str, str]]:
    """Patterns for ``detail.object.key`` of an EventBridge rule; empty if every key matches."""
    patterns = [key_filter.event_pattern() for key_filter in filters]
    return [] if None in patterns else [pattern for pattern in patterns if pattern is not None]


def check_literal(mistakes: Mistakes, argument: str, text: str) -> None:
    """Note a prefix or suffix that S3, EventBridge and IAM would read differently."""
    mistakes.require(
        known(text) is not None and not any(special in text for special in ("*", "?", "${")),
        argument,
        repr(text),
        "must be known at synthesis and must not contain *, ? or ${, which S3 takes literally but IAM expands",
        "pass a literal prefix or suffix",
    )


def check_filters(mistakes: Mistakes, filters: Sequence[KeyFilter]) -> None:
    """Note filters that S3, EventBridge and IAM would read differently, and overlaps within one ingest."""
    for index, key_filter in enumerate(filters):
        check_literal(mistakes, f"filters[{index}].prefix", key_filter.prefix)
        check_literal(mistakes, f"filters[{index}].suffix", key_filter.suffix)
    for first, second in overlapping(filters):
        mistakes.add(
            f"filters[{second}]",
            filters[second],
            f"overlaps filters[{first}] ({filters[first]}), and S3 rejects filters that can match the same key",
            "keep the broader filter, or separate them by prefix or suffix",
        )

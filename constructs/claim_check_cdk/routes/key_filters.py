"""Key filters, which select the objects to ingest, and their translation for S3, EventBridge, and IAM."""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import combinations
from typing import Final
from urllib.parse import quote_plus

from constructs import Construct

from claim_check_cdk.base.arguments import checks_arguments
from claim_check_cdk.base.records import Record
from claim_check_cdk.base.tokens import is_token
from claim_check_cdk.base.validation import Mistakes

_SAFE: Final = "/!-_.*'()"
"""The characters, besides letters and digits, that S3 considers safe in a key. They aren't URL-encoded."""

_MAX_COMPLEXITY: Final = 9
"""The highest wildcard complexity that we allow in one EventBridge rule.

AWS's event-ruler library defines complexity as the number of partial wildcard matches that one key can have at a time.
AWS doesn't publish when EventBridge reports "Rule is too complex". It's known to accept 9 and to reject 11.
"""


@checks_arguments()
@dataclass(frozen=True, slots=True, kw_only=True)
class KeyFilter:
    """Selects object keys by prefix and suffix. Write both as they appear in the key, without URL encoding.

    Through EventBridge, the two can't overlap in a key: ``in/`` with ``/manifest.json`` misses ``in/manifest.json``.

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
        if _needs_wildcard(self):
            # In a wildcard pattern, a backslash is the escape character, so literal ones are doubled.
            return {"wildcard": "*".join(text.replace("\\", "\\\\") for text in (self.prefix, self.suffix))}
        if self.prefix:
            return {"prefix": self.prefix}
        return {"suffix": self.suffix} if self.suffix else None

    def __str__(self) -> str:
        """Format the filter for an error message."""
        return f"prefix {self.prefix!r}, suffix {self.suffix!r}"


ALL_KEYS: Final = KeyFilter()


def encoded(text: str) -> str:
    """URL-encode a prefix or suffix for an S3 notification filter. A space becomes ``+``."""
    return quote_plus(text, safe=_SAFE)


def iam_patterns(keys: KeyFilter) -> list[str]:
    """Return the IAM patterns for all keys that match a filter.

    The wildcard misses a key in which the prefix and suffix share characters, as ``in/`` and ``/manifest.json`` do in
    ``in/manifest.json``.
    """
    shared = [length for length in range(1, len(keys.suffix) + 1) if keys.prefix.endswith(keys.suffix[:length])]
    return [keys.pattern, *(keys.prefix + keys.suffix[length:] for length in shared)]


def overlapping(filters: Sequence[KeyFilter]) -> list[tuple[int, int]]:
    """Return the index pairs of the filters that can match the same key."""
    pairs = combinations(range(len(filters)), 2)
    return [(first, second) for first, second in pairs if filters[first].overlaps(filters[second])]


def key_patterns(filters: Sequence[KeyFilter]) -> list[dict[str, str]]:
    """Return the EventBridge patterns for ``detail.object.key``, or an empty list if every key matches."""
    patterns = [key_filter.event_pattern() for key_filter in filters]
    return [] if None in patterns else [pattern for pattern in patterns if pattern is not None]


def spread_over_rules(filters: Sequence[KeyFilter]) -> list[list[KeyFilter]]:
    """Split filters into groups that are each simple enough for one EventBridge rule.

    Filters that need no wildcard go in the first group. A filter that needs a wildcard goes in the last group, or
    starts a new group if the last one is full. As a result, appending a filter never moves the existing filters, and
    inserting a filter can only move them to a later group.
    """
    groups: list[list[KeyFilter]] = [[]]
    for key_filter in filters:
        if not _needs_wildcard(key_filter):
            groups[0].append(key_filter)
        elif not groups[-1] or _complexity([*groups[-1], key_filter]) <= _MAX_COMPLEXITY:
            groups[-1].append(key_filter)
        else:
            groups.append([key_filter])
    return groups


def _needs_wildcard(key_filter: KeyFilter) -> bool:
    return bool(key_filter.prefix and key_filter.suffix)


def _complexity(filters: Sequence[KeyFilter]) -> int:
    """Return an upper bound on the filters' wildcard complexity (see `_MAX_COMPLEXITY`).

    The complexity is the number of wildcard matches that EventBridge must track at once while it reads a key. At the
    start of the key, every wildcard pattern can still match. After a prefix has matched, only the patterns under that
    prefix remain.

    Each remaining pattern scores one point for its ``*``. It scores more points for its suffix: take the suffix's first
    character, usually a dot, and count how often the suffix contains it. So ``*.csv`` scores two (one ``*`` and one
    dot), and ``*.csv.gz`` scores three.
    """
    wildcards = list(filter(_needs_wildcard, filters))
    after_prefixes = [
        sum(1 + below.suffix.count(below.suffix[0]) for below in wildcards if below.prefix.startswith(folder.prefix))
        for folder in wildcards
    ]
    return max([len(wildcards), *after_prefixes])


def check_literal(mistakes: Mistakes, argument: str, text: str) -> None:
    """Record a mistake if a prefix or suffix is a token, or has characters that IAM would expand."""
    if is_token(text) or any(special in text for special in ("*", "?", "${")):
        limit = "must be known at synthesis and must not contain *, ? or ${, which S3 takes literally but IAM expands"
        mistakes.add(argument, repr(text), limit, "pass a literal prefix or suffix")


@dataclass(frozen=True)
class GivenKeys(Record):
    """A filter that the app has passed to ``owner``, which takes one ``one_for_each`` for each prefix or suffix."""

    owner: Construct
    keys: KeyFilter
    one_for_each: str


def check_filters(mistakes: Mistakes, filters: Sequence[KeyFilter]) -> None:
    """Record a mistake for an empty list, each prefix or suffix that isn't literal, and each overlapping pair."""
    if not filters:
        mistakes.add("filters", "[]", "must have at least one KeyFilter", "leave filters out to ingest every key")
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

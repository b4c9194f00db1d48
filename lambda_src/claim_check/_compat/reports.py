"""Reconciliation reports in the format of release 0.1."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, fields
from typing import Any, Final, Self

from claim_check.object_keys import key_hash
from claim_check.reconciliation.payloads import Finding
from claim_check.reconciliation.runs import Report

LEDGER_COUNTS: Final = ("listed", "new", "changed", "gone", "queued")
_CLASSES: Final = ("young", "open", "completed", "unpublished", "unknown", "foreign")


def _zeros() -> dict[str, int]:
    return dict.fromkeys(_CLASSES, 0)


@dataclass(kw_only=True)
class Tally:
    """The counts from a payload reconciliation, in the format of release 0.1.

    ``classes`` holds the number of payloads in each category. Its ``unpublished`` count is always 0, because those
    payloads are now counted as ``unknown``. ``removed``, the number of unpublished payloads that were deleted, is
    always 0 too.

    ``lists`` is the number of S3 list requests, and ``reads`` is the number of database read requests. Both are None if
    the reconciliation didn't count its requests.
    """

    classes: dict[str, int] = field(default_factory=_zeros)
    bytes: dict[str, int] = field(default_factory=_zeros)
    dead_pointers: int = 0
    pointers: int = 0
    unchecked_pointers: int = 0
    removed: int = 0
    held: int = 0
    spared: int = 0
    unlooked: int = 0
    lists: int | None = 0
    reads: int | None = 0
    looks: int = 0
    rechecks: int = 0

    @classmethod
    def of_counts(cls, counts: Mapping[str, int]) -> Self:
        """Convert a payload reconciliation's counts from the current `Report.counts` format to that of release 0.1."""
        return cls(
            classes={name: counts.get(name, 0) for name in _CLASSES},
            bytes={name: counts.get(f"{name}_bytes", 0) for name in _CLASSES},
            dead_pointers=counts.get("dead_pointers", 0),
            pointers=counts.get("pointers", 0),
            unchecked_pointers=counts.get("unchecked_pointers", 0),
            lists=counts.get("lists"),
            reads=counts.get("reads"),
        )

    @classmethod
    def of(cls, document: Mapping[str, Any]) -> Self:
        """Rebuild a reconciliation's counts from the dict that `Tally.document` returned."""
        return cls(**{member.name: document[member.name] for member in fields(cls) if member.name in document})

    @property
    def objects(self) -> int:
        """The total number of payloads."""
        return sum(self.classes.values())

    @property
    def unknown_percent(self) -> float:
        """The percentage of payloads that no inbox or outbox row refers to.

        Objects are left out of the calculation if they're younger than the grace period, or if their key doesn't have
        this library's format.
        """
        compared = self.objects - self.classes["young"] - self.classes["foreign"]
        return 100 * self.classes["unknown"] / compared if compared else 0.0

    def add(self, found: str, size: int) -> None:
        """Count a payload of ``size`` bytes in the category ``found``."""
        self.classes[found] += 1
        self.bytes[found] += size

    def document(self) -> dict[str, Any]:
        """Return the counts as a JSON-compatible dict."""
        return asdict(self)

    def to_counts(self) -> dict[str, int]:
        """Return these payload reconciliation counts as a flat dictionary, in the format of `Report.counts`."""
        return {
            **self.classes,
            **{f"{name}_bytes": size for name, size in self.bytes.items()},
            "pointers": self.pointers,
            "dead_pointers": self.dead_pointers,
            "unchecked_pointers": self.unchecked_pointers,
        }


class _StandsForReport(type):
    """A metaclass that makes ``isinstance`` treat any `Report` as an instance of the two 0.1 report classes."""

    def __instancecheck__(cls, instance: object) -> bool:
        return super().__instancecheck__(instance) or (cls.__module__ == __name__ and isinstance(instance, Report))


@dataclass(frozen=True, kw_only=True)
class Outcome(Report, metaclass=_StandsForReport):
    """The result of a payload reconciliation, as in release 0.1."""

    tally: Tally = field(default_factory=Tally)
    samples: Sequence[Finding] = ()
    growth: float = 0.0

    def __post_init__(self) -> None:
        if not self.counts:
            object.__setattr__(self, "counts", self.tally.to_counts())

    def document(self, *, reveal: bool = False) -> dict[str, Any]:
        """Return the report as a JSON-compatible dict. It includes object keys only if ``reveal`` is set."""
        return {
            **payload_answer(self, self.tally),
            "unknown_growth": round(self.growth, 2),
            "samples": [finding_document(sample, reveal=reveal) for sample in self.samples],
        }


@dataclass(frozen=True, eq=False)
class ReconciliationReport(metaclass=_StandsForReport):
    """The result of a ledger reconciliation, as in release 0.1. It compares equal to a matching `Report`."""

    listed: int = 0
    new: int = 0
    changed: int = 0
    gone: int = 0
    queued: int = 0
    complete: bool = False
    resumed: bool = False
    skipped: bool = False

    @property
    def differences(self) -> int:
        """The number of new, changed, and deleted objects that were found."""
        return self.new + self.changed + self.gone

    def to_answer(self) -> dict[str, Any]:
        """Return the report as a JSON-compatible dict."""
        return asdict(self)

    def __eq__(self, other: object) -> bool:
        if isinstance(other, Report):
            return self.to_answer() == {**ledger_answer(other), "resumed": other.resumed}
        return isinstance(other, ReconciliationReport) and self.to_answer() == other.to_answer()

    def __hash__(self) -> int:
        return hash(tuple(self.to_answer().values()))


def of_json(answer: Mapping[str, Any]) -> Report:
    """Build a `Report` from the output of `Report.to_json`."""
    return Report(status=answer["status"], counts={name: count for name, count in answer.items() if name != "status"})


def is_complete(report: Report) -> bool:
    """Return whether the most recent run finished."""
    return report.status in {"finished", "waiting"}


def ledger_count(report: Report, name: str) -> int:
    """Return one count from a ledger reconciliation's report, or 0 if no run was due."""
    return 0 if report.status == "waiting" else report.counts.get(name, 0)


def ledger_answer(report: Report) -> dict[str, Any]:
    """Return a ledger reconciliation's report in the 0.1 JSON format, without ``resumed``."""
    counts = {name: ledger_count(report, name) for name in LEDGER_COUNTS}
    return {**counts, "complete": is_complete(report), "skipped": report.status == "waiting"}


def payload_answer(report: Report, tally: Tally | None = None) -> dict[str, Any]:
    """Return a payload reconciliation's report in the 0.1 JSON format."""
    tally = tally or Tally.of_counts(report.counts)
    return {"status": report.status, **tally.document(), "unknown_percent": round(tally.unknown_percent, 2)}


def finding_document(finding: Finding, *, reveal: bool = False) -> dict[str, str | None]:
    """Return a finding in the 0.1 JSON format. It includes the object key only if ``reveal`` is set."""
    document = {
        "kind": finding.kind,
        "payloadKeyHash": key_hash(finding.key),
        "consumer": finding.consumer,
        "messageId": finding.message_id,
    }
    if reveal:
        document["key"] = finding.key
    return document

"""Keeps deprecated attributes and methods working."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from dataclasses import fields
from functools import partial
from operator import attrgetter
from typing import Any, Final, NamedTuple

from claim_check._compat.warning import deprecated
from claim_check._former import load
from claim_check.settings import ForeignMessages, OutboxSettings, ProducerSettings
from claim_check.telemetry.spans import span


class _Member(NamedTuple):
    """Describes a deprecated attribute or method.

    ``advice`` says what to use instead. ``read`` gets the member's value from an instance, and is None if the member
    was removed.
    """

    advice: str
    read: Callable[[Any], object] | None


def _renamed(today: str) -> _Member:
    return _Member(today, attrgetter(today))


def _as_base(kind: Any, settings: object, **changed: object) -> object:
    return kind(**{field.name: getattr(settings, field.name) for field in fields(kind)} | changed)


def _pipeline(settings: ProducerSettings) -> str | None:
    if settings.service is None:
        return None
    name = settings.service.rpartition("/")[2]
    role = "-uploads" if name.endswith("-uploads") else "-producer"
    return name.removesuffix(role)


def _producer_of_uploads(settings: ProducerSettings) -> object:
    service = settings.service
    if service is not None and service.endswith("-uploads"):
        service = f"{service.removesuffix('-uploads')}-producer"
    return _as_base(ProducerSettings, settings, service=service)


def _foreign_from_environment(read: Mapping[str, str]) -> ForeignMessages | None:
    text = load("variables").foreign_messages(read)
    if text is None:
        return None
    values = json.loads(text)
    return ForeignMessages(**values | {"buckets": tuple(values["buckets"])})


def _process(consumer: Any, reading: object, *, watch: object = None, **options: object) -> object:
    return consumer.processor.process(reading, on_lease=watch, **options)


def _ledger_count(name: str) -> _Member:
    return _Member(f"counts[{name!r}]", lambda report: load("reports").ledger_count(report, name))


def _differences(report: object) -> object:
    return sum(load("reports").ledger_count(report, name) for name in ("new", "changed", "gone"))


def _to_answer(report: Any) -> object:
    return {**load("reports").ledger_answer(report), "resumed": report.resumed}


def _document(report: object, *, reveal: bool = False) -> object:  # noqa: ARG001 - a report has no keys to reveal
    return load("reports").payload_answer(report)


_FINGERPRINT: Final = "Envelope.fingerprint"

_LOAD: Final = (
    "tx.load(items, apply). A loop over tx.resumable() is committed while your code is running, so an interruption can "
    "lose or repeat what variables, generators and tasks hold at that moment"
)

_MEMBERS: Final[Mapping[str, _Member]] = {
    "Claim.content_id": _Member(_FINGERPRINT, attrgetter("sha256")),
    "Inline.content_id": _Member(_FINGERPRINT, attrgetter("sha256")),
    "UnverifiedInline.content_id": _Member(_FINGERPRINT, lambda payload: f"unverified-{payload.sha256}"),
    "UnverifiedClaim.content_id": _Member(_FINGERPRINT, lambda payload: f"unverified-{payload.content_length}"),
    "InvalidEvent.way_out": _renamed("fix"),
    "Consumer.lane_of": _renamed("ordering_group"),
    "Consumer.process": _Member("processor.process", lambda consumer: partial(_process, consumer)),
    "PayloadStore.part_size": _Member("claim_check.payloads.writer.PayloadWriter", attrgetter("_writer.part_size")),
    "DynamoDbOutbox.claims": _renamed("leases"),
    "PostgresOutbox.claims": _renamed("leases"),
    "PowertoolsTelemetry.span": _Member("OpenTelemetry", lambda _: span),
    "BaseTransaction.resumable": _Member(_LOAD, lambda tx: partial(load("resumable").resumable, tx)),
    **dict.fromkeys(
        ("BaseTransaction.steps", "HandlerTransaction.steps"),
        _Member("tx.load", lambda tx: partial(load("resumable").steps_of, tx)),
    ),
    "Swept.parked": _renamed("failed"),
    "TelemetrySettings.tracing": _Member("OpenTelemetry, which needs no setting", lambda _: False),
    "ProducerSettings.pipeline": _Member("service", _pipeline),
    "UploadSettings.producer": _Member("the settings themselves", _producer_of_uploads),
    "UploadSettings.grant_seconds": _renamed("upload_grant_seconds"),
    "UploadSettings.confirm_seconds": _renamed("upload_confirm_seconds"),
    "UploadSettings.tenant_claim": _renamed("upload_tenant_claim"),
    "RelaySettings.outbox": _Member("the settings themselves", partial(_as_base, OutboxSettings)),
    "Destination.name": _Member("its key in OutboxSettings.destinations", None),
    "ForeignMessages.from_environment": _Member("ConsumerSettings.foreign", lambda _: _foreign_from_environment),
    "Finding.document": _Member("its fields", lambda finding: partial(load("reports").finding_document, finding)),
    **{f"Report.{name}": _ledger_count(name) for name in ("listed", "new", "changed", "gone", "queued")},
    "Report.differences": _Member("counts", _differences),
    "Report.complete": _Member("status", lambda report: load("reports").is_complete(report)),
    "Report.skipped": _Member("status", lambda report: report.status == "waiting"),
    "Report.to_answer": _Member("to_json", lambda report: partial(_to_answer, report)),
    "Report.tally": _Member("counts", lambda report: load("reports").Tally.of_counts(report.counts)),
    "Report.document": _Member("to_json", lambda report: partial(_document, report)),
    "Report.samples": _Member("on_finding= of claim_check.aws.wiring.payload_reconciliation", None),
    "Report.growth": _Member("the metric UnknownGrowthPercent", None),
}


def read(owner: str, name: str, instance: object) -> Any:
    """Return a deprecated member of an instance, and issue a warning.

    Raises:
        AttributeError: The member was removed.
    """
    member = _MEMBERS[f"{owner}.{name}"]
    shown = f"{owner if instance is None else type(instance).__name__}.{name}"
    if member.read is None:
        raise AttributeError(f"{shown} was removed. Fix: use {member.advice}")
    deprecated(shown, member.advice)
    return member.read(instance)

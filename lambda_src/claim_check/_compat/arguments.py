"""Translates deprecated keyword arguments of constructors and methods."""

from __future__ import annotations

import copy
from collections.abc import Callable, Mapping
from dataclasses import dataclass, fields, replace
from http import HTTPStatus
from typing import Any, Final, NamedTuple, NoReturn

from claim_check._compat.classes import become
from claim_check._compat.warning import deprecated, without_effect, without_tracer
from claim_check._former import load, refusals
from claim_check.errors import InvalidPayload, InvalidSetting
from claim_check.runtime import Runtime
from claim_check.settings import IngestSettings, ReconcilerSettings

_NO_DELETION: Final = (
    "the reconciler no longer deletes unpublished payloads; the lifecycle rule of the bucket does. Fix: remove the "
    "argument. To delete completed payloads early, pass keep_completed_seconds to ReconcilerSettings"
)


@dataclass
class _Call:
    """A call that is being rewritten. ``former`` holds its deprecated arguments, and ``kwargs`` holds the rest."""

    key: str
    function: Callable[..., Any]
    args: list[Any]
    kwargs: dict[str, Any]
    former: dict[str, Any]

    def take(self, name: str, *, position: int | None = None) -> Any:
        """Remove and return an argument that the old signature required."""
        for given in (self.former, self.kwargs):
            if name in given:
                return given.pop(name)
        if position is not None and position < len(self.args):
            return self.args.pop(position)
        raise TypeError(f"{self.key} is missing the argument {name!r}")


class _Rule(NamedTuple):
    """A group of deprecated arguments, with the advice for replacing them and a function that rewrites the call.

    ``advice`` is None if the arguments have no effect.
    """

    names: str
    advice: str | None
    rewrite: Callable[[_Call], None] = lambda _: None
    is_of_0_1: bool = True
    """Whether a program that passes these arguments expects the error classes of release 0.1."""


def call(key: str, function: Callable[..., Any], args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> object:
    """Rewrite any deprecated keyword arguments, and call the function. Unknown keywords still raise `TypeError`."""
    pending = _Call(key, function, list(args), dict(kwargs), {})
    for rule in _RULES[key]:
        pending.former = {name: pending.kwargs.pop(name) for name in rule.names.split() if name in pending.kwargs}
        if not pending.former:
            continue
        shown = f"{key}({', '.join(f'{name}=' for name in pending.former)})"
        rule.rewrite(pending)
        if rule.advice is None:
            without_effect(shown)
        else:
            deprecated(shown, rule.advice)
        if rule.is_of_0_1:
            refusals.use_former_classes()
    return pending.function(*pending.args, **pending.kwargs)


def runtime_of(former: Mapping[str, Any], base: Runtime = Runtime()) -> Runtime:
    """Build a `Runtime` from the deprecated arguments ``clock``, ``random``, ``new_id``, and ``telemetry``."""
    parts = {name: value for name, value in former.items() if value is not None}
    if "new_token" in parts:
        parts["new_id"] = parts.pop("new_token")
    if "clock" in parts:
        clock = parts.pop("clock")
        parts |= {"now": clock.now, "monotonic": clock.monotonic, "sleep": clock.sleep}
    return replace(base, **parts)


def _runtime(names: str) -> _Rule:
    def rewrite(call: _Call) -> None:
        call.kwargs["runtime"] = runtime_of(call.former, call.kwargs.get("runtime", Runtime()))

    return _Rule(names, "runtime=Runtime(...)", rewrite)


def _renamed(name: str, today: str) -> _Rule:
    return _Rule(name, f"{today}=", lambda call: call.kwargs.update({today: call.former[name]}))


def _removed(names: str, advice: str) -> _Rule:
    def refuse(call: _Call) -> NoReturn:
        raise TypeError(f"{call.key} no longer takes {', '.join(call.former)}. Fix: use {advice}")

    return _Rule(names, advice, refuse)


# --- Settings -------------------------------------------------------------------------------------------------------


def _tracing(call: _Call) -> None:
    if call.former["tracing"]:
        without_tracer(f"{call.key}(tracing=True)")


def _service(call: _Call) -> None:
    pipeline = call.former["pipeline"]
    call.kwargs["service"] = f"{pipeline}-producer" if pipeline else None


def _flatten(call: _Call) -> None:
    """Unpack a nested settings object into keyword arguments, because current settings classes use inheritance."""
    (inner,) = call.former.values()
    call.kwargs |= {field.name: getattr(inner, field.name) for field in fields(inner)}


def _flatten_producer(call: _Call) -> None:
    _flatten(call)
    service = call.kwargs["service"]
    if service is not None and service.endswith("-producer"):
        call.kwargs["service"] = f"{service.removesuffix('-producer')}-uploads"


def _on_poison(call: _Call) -> None:
    if call.kwargs.get("on_poison") == "park":
        call.kwargs["on_poison"] = "continue"


def _owners_by_table(call: _Call) -> None:
    """Convert the 0.1 mapping (table to consumers) to the current mapping (consumer to table)."""
    for name in ("inboxes", "outboxes"):
        tables = call.kwargs.get(name, {})
        if not all(isinstance(owners, str) for owners in tables.values()):
            call.kwargs[name] = {owner: table for table, owners in tables.items() for owner in owners}


def _refuse_deletion(call: _Call) -> None:
    if call.former["delete"]:
        raise InvalidSetting(f"ReconcilerSettings(delete=True): {_NO_DELETION}")


# --- Other classes --------------------------------------------------------------------------------------------------


def _upload_status(call: _Call) -> None:
    error = call.args[0]
    call.args.insert(1, getattr(type(error), "status", HTTPStatus.BAD_REQUEST))
    call.kwargs["fix"] = call.former["way_out"]


def _payload_writer(call: _Call) -> None:
    call.kwargs |= call.former
    call.function = load("payload_store").construct


def _refused_payload(call: _Call) -> None:
    kind = load("errors").InvalidPayload
    become(call.args[0], kind, InvalidPayload)
    call.kwargs["fix"] = call.former["way_out"]
    call.function = kind.__init__


def _outbox_store(call: _Call) -> None:
    call.kwargs["store"] = load("ports").OutboxParts(call.take("table"), call.take("reader"), call.take("transactions"))


def _ingest_settings(call: _Call) -> None:
    given = dict(call.former)
    try:
        rules = given.pop("rules")
        parking = given.pop("parking")
        budget = given.pop("permits").budget
    except KeyError as error:
        raise TypeError(f"S3Ingester: {error} is missing. Fix: pass settings=IngestSettings(...)") from None
    call.kwargs["settings"] = IngestSettings(
        name="ingester",
        ledger_table="",  # the ledger and the two functions are passed as objects
        apply_put="",
        apply_delete="",
        bucket=rules.bucket,
        tombstone_seconds=rules.tombstone_seconds,
        pad=rules.pad,
        max_object_bytes=rules.max_object_bytes,
        payload_access=rules.access,
        dlq_url=parking.dlq_url if parking else None,
        memory_budget_bytes=budget.memory_bytes,
        temp_budget_bytes=budget.temp_bytes,
        expansion=budget.expansion,
        **given,
    )


def _ledger_ports(call: _Call) -> None:
    ports = load("ports")
    settings = call.take("settings", position=1)
    call.kwargs |= {
        "settings": settings,
        "listing": ports.listing_of(call.take("listing")),
        "ledger": ports.ledger_of(call.take("ledger")),
        "checkpoint": ports.ledger_checkpoint_of(call.take("checkpoints"), f"{settings.name}#{settings.bucket}"),
    }


def _payload_ports(call: _Call) -> None:
    ports = load("ports")
    plan = call.take("plan", position=1)
    if plan.delete:
        raise InvalidSetting(f"Plan(delete=True): {_NO_DELETION}")
    settings = ReconcilerSettings(
        name=plan.name,
        bucket=plan.bucket,
        inboxes={},  # their readers are passed as objects
        payload_prefix=plan.prefix,
        grace_seconds=plan.times.grace,
        every_seconds=plan.every_seconds,
    )
    outboxes = call.kwargs.get("outboxes", ())
    call.kwargs |= {
        "settings": settings,
        "listing": ports.listing_of(call.take("listing")),
        "objects": ports.objects_of(call.take("payloads")),
        "inboxes": {name: source.reader for source in call.take("inboxes") for name in source.consumers},
        "outboxes": {name: ports.outbox_rows_of(source.table) for source in outboxes for name in source.destinations},
        "checkpoint": ports.payload_checkpoint_of(call.take("checkpoints"), plan.name),
    }
    construct = call.function

    def construct_former(reconciliation: object, **arguments: object) -> None:
        construct(reconciliation, **arguments)
        load("reconciliation").make_former(reconciliation)

    call.function = construct_former


def _dry_run(call: _Call) -> None:
    if call.former["dry_run"]:
        from claim_check.reconciliation.runs import MemoryCheckpoint  # imported late, because few programs need it

        rehearsal = copy.copy(call.args[0])
        vars(rehearsal).update(_dry_run=True, _checkpoint=MemoryCheckpoint(), _missing=[], _messages=[])
        call.args[0] = rehearsal


def _progress_as_tally(call: _Call) -> None:
    if (moved := call.former["moved"]) is not None:
        call.kwargs["on_progress"] = lambda counts: moved(load("reports").Tally.of_counts(counts))


def _ledger_report(call: _Call) -> None:
    counts = dict(call.former)
    status = "finished" if counts.pop("complete", False) else "unfinished"
    if counts.pop("skipped", False):
        status = "waiting"
    call.kwargs |= {"status": status, "counts": counts}


_TRACING: Final = _Rule("tracing", None, _tracing)

_RULES: Final[Mapping[str, tuple[_Rule, ...]]] = {
    "InvalidEvent": (_renamed("way_out", "fix"),),
    "InvalidPayload": (_Rule("way_out", "InvalidEvent(field, problem, limit=, fix=)", _refused_payload),),
    "UploadRefused": (_Rule("way_out", "UploadRefused(status, field, problem, limit=, fix=)", _upload_status),),
    "PowertoolsTelemetry": (_TRACING,),
    "ProducerSettings": (_TRACING, _Rule("pipeline", "service=", _service)),
    "UploadSettings": (
        _Rule("producer", "the arguments of ProducerSettings", _flatten_producer),
        _renamed("grant_seconds", "upload_grant_seconds"),
        _renamed("confirm_seconds", "upload_confirm_seconds"),
        _renamed("tenant_claim", "upload_tenant_claim"),
    ),
    "ConsumerSettings": (_TRACING,),
    "DeadLetterSettings": (_TRACING,),
    "LedgerSettings": (_TRACING,),
    "IngestSettings": (_TRACING,),
    "ReconciliationSettings": (_TRACING,),
    "Destination": (_Rule("name", "its key in OutboxSettings.destinations", _on_poison),),
    "RelaySettings": (_TRACING, _Rule("outbox", "the arguments of OutboxSettings", _flatten)),
    "ReconcilerSettings": (
        _TRACING,
        _Rule("delete", None, _refuse_deletion),
        _renamed("prefix", "payload_prefix"),
        _Rule("before_send_seconds unconfirmed_seconds rate looks", None, _owners_by_table),
    ),
    "Producer": (_runtime("clock new_id random telemetry"),),
    "Consumer": (_runtime("clock telemetry"),),
    "Worker": (_runtime("clock new_id random telemetry"),),
    "Processor": (_removed("rules parking permits clock random telemetry", "claim_check.aws.wiring.consumer"),),
    "Processor.process": (_renamed("watch", "on_lease"),),
    "PayloadStore": (
        _runtime("clock random"),
        _Rule(
            "before_send_seconds retry multipart_threshold part_bytes parallel_parts",
            "claim_check.payloads.writer.PayloadWriter",
            _payload_writer,
        ),
    ),
    "Outbox": (
        _runtime("clock new_token random telemetry"),
        _Rule("table reader transactions", "store=", _outbox_store),
        _Rule("retry", None),
    ),
    "S3Ingester": (
        _runtime("clock new_token random telemetry"),
        _Rule(
            "rules queue_url parking permits concurrency max_attempts visibility_seconds", "settings=", _ingest_settings
        ),
        _Rule("backoff", None),
    ),
    "LedgerReconciliation": (
        _runtime("clock telemetry"),
        _Rule("checkpoints", "claim_check.aws.wiring.ledger_reconciliation", _ledger_ports),
    ),
    "PayloadReconciliation": (
        _runtime("clock telemetry new_token"),
        _Rule("plan payloads checkpoints", "claim_check.aws.wiring.payload_reconciliation", _payload_ports),
    ),
    "EventStates.from_stack": (_renamed("consumer", "pipeline")._replace(is_of_0_1=False),),
    "Reconciliation.run": (
        _renamed("anew", "restart"),
        _Rule("dry_run", "dry_run= of claim_check.aws.wiring.ledger_reconciliation", _dry_run),
        _Rule("moved", "on_progress=", _progress_as_tally),
    ),
    "Report": (
        _Rule("listed new changed gone queued complete skipped", "status= and counts=", _ledger_report),
        _removed("tally samples growth", "counts="),
    ),
}

"""Translates the environment variables of release 0.1. Names in this module omit the ``CLAIM_CHECK_`` prefix."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, fields
from typing import Any, Final

from claim_check._compat.warning import deprecated, warn, warn_visibly, without_effect, without_tracer
from claim_check._former import COMPATIBILITY
from claim_check.environment import SETTING_PREFIX, Settings
from claim_check.errors import InvalidSetting
from claim_check.object_keys import is_name

RENAMED: Final = {
    "OUTBOX": "OUTBOX_NAME",
    "OUTBOX_ATTEMPTS": "OUTBOX_MAX_ATTEMPTS",
    "INGEST": "INGEST_NAME",
    "INGEST_PUT": "INGEST_APPLY_PUT",
    "INGEST_DELETE": "INGEST_APPLY_DELETE",
    "INGEST_RECONCILE_RATE": "INGEST_RATE",
    "INGEST_RECONCILE_EVERY_SECONDS": "INGEST_EVERY_SECONDS",
    "LEDGER_TABLE": "INGEST_LEDGER_TABLE",
    "LEDGER_TTL_SECONDS": "INGEST_TOMBSTONE_SECONDS",
    "LEDGER_PAD": "INGEST_PAD",
    "RECONCILER": "RECONCILER_NAME",
    "RECONCILER_PREFIX": "RECONCILER_PAYLOAD_PREFIX",
}

SHARED: Final = {
    "INGEST": {
        "DLQ_URL": "INGEST_DLQ_URL",
        "CONCURRENCY": "INGEST_CONCURRENCY",
        "EXPANSION": "INGEST_EXPANSION",
        "MAX_ATTEMPTS": "INGEST_MAX_ATTEMPTS",
        "PAYLOAD_ACCESS": "INGEST_PAYLOAD_ACCESS",
        "MEMORY_BUDGET_BYTES": "INGEST_MEMORY_BUDGET_BYTES",
        "TEMP_BUDGET_BYTES": "INGEST_TEMP_BUDGET_BYTES",
        "VISIBILITY_SECONDS": "INGEST_VISIBILITY_SECONDS",
        "MAX_PAYLOAD_BYTES": "INGEST_MAX_OBJECT_BYTES",
    },
    "RECONCILER": {"BUCKET": "RECONCILER_BUCKET"},
}
"""Consumer variables that also configure an ingester or reconciler, if its 0.1 variable (the outer key) is set."""

FOREIGN: Final = (
    "FOREIGN_TENANT",
    "FOREIGN_EVENT_TYPE",
    "FOREIGN_BUCKETS",
    "FOREIGN_CONTENT_TYPE",
    "FOREIGN_PLAIN_BODIES",
    "ALLOW_UNVERIFIED",
)

RECONCILER_TUNING: Final = ("RECONCILER_RATE", "RECONCILER_LOOKS", "RECONCILER_UNCONFIRMED_SECONDS")
"""Obsolete variables that tuned how the reconciler found and deleted unpublished payloads."""

_Values = Mapping[str, str]


@dataclass(frozen=True)
class _Translation:
    """A rule that computes a current environment variable from the variables that release 0.1 used instead."""

    today: str
    former: tuple[str, ...]
    convert: Callable[[_Values], str] | None = None

    def text(self, values: _Values) -> str:
        return self.convert(values) if self.convert else values[self.former[0]]

    def is_overridden(self, values: _Values) -> bool:
        return self.today in values and self.today not in self.former


def translated(variables: Mapping[str, str]) -> dict[str, str]:
    """Return the environment variables, with each 0.1 variable replaced by its current form.

    If both forms are set, the current form wins. This function never warns or raises. A malformed 0.1 variable is left
    as it is, for the settings class to reject. Variables for removed features are dropped.
    """
    values = _short(variables)
    translations = list(_translations(values))
    if "PIPELINE" in values and values.keys().isdisjoint({"CONSUMER", "OUTBOX", "INGEST", "RECONCILER"}):
        translations.append(_service("uploads" if "UPLOAD_GRANT_SECONDS" in values else "producer"))
    result = dict(variables)
    obsolete = {"PIPELINE", "TRACING", "RECONCILER_DELETE", *RECONCILER_TUNING}
    for translation in translations:
        with contextlib.suppress(InvalidSetting):
            if not translation.is_overridden(values):
                result[SETTING_PREFIX + translation.today] = translation.text(values)
            obsolete.update(translation.former)
    for name in obsolete.difference(_NOW_JSON, *SHARED.values()):
        result.pop(SETTING_PREFIX + name, None)
    return result


def for_settings(kind: type[Settings], variables: Mapping[str, str]) -> dict[str, str]:
    """Translate the variables for one settings class, and warn about each 0.1 variable that it uses.

    Raises:
        InvalidSetting: A 0.1 variable is malformed.
    """
    values = _short(variables)
    if values.get("COMPATIBILITY", "0.1") != "0.1":
        raise InvalidSetting(f"{COMPATIBILITY} = {values['COMPATIBILITY']!r}: must be 0.1, or not set")
    own = {kind.variable(field.name).removeprefix(SETTING_PREFIX) for field in fields(kind)}  # type: ignore[arg-type]  # every subclass is a dataclass
    translations = [translation for translation in _translations(values) if translation.today in own]
    if "PIPELINE" in values and "WIRE_FORMAT" in own:
        translations.append(_service("uploads" if "UPLOAD_GRANT_SECONDS" in own else "producer"))
        _check_groups(values)
    result = dict(variables)
    for translation in translations:
        former = ", ".join(SETTING_PREFIX + name for name in translation.former)
        today = SETTING_PREFIX + translation.today
        if translation.is_overridden(values):
            warn(f"{former} is deprecated, and has no effect because {today} is set; remove it")
            continue
        result[today] = translation.text(values)
        if translation.today in translation.former:
            deprecated(f"this form of {former}", f"JSON: {result[today]}")
        else:
            deprecated(former, today)
    if hasattr(kind, "service"):
        _check_tracing(values)
    if "FOREIGN" in own and not _accepts_foreign(values):
        for name in values.keys() & FOREIGN:
            without_effect(SETTING_PREFIX + name)
    if "RECONCILER_NAME" in own:
        _check_reconciler(values)
    return result


def foreign_messages(variables: Mapping[str, str]) -> str | None:
    """Convert the ``FOREIGN_*`` and ``ALLOW_UNVERIFIED`` variables of release 0.1 to the current JSON setting.

    These variables configure how a consumer accepts messages from producers that don't use this library. Return None if
    neither ``FOREIGN_TENANT`` nor ``FOREIGN_EVENT_TYPE`` is set.
    """
    values = _short(variables)
    return _foreign(values) if _accepts_foreign(values) else None


def _short(variables: Mapping[str, str]) -> dict[str, str]:
    return {
        name.removeprefix(SETTING_PREFIX): text.strip()
        for name, text in variables.items()
        if name.startswith(SETTING_PREFIX) and text.strip()
    }


def _translations(values: _Values) -> Iterator[_Translation]:
    renamed = dict(RENAMED)
    for owner, shared in SHARED.items():
        if owner in values:
            renamed |= shared
    for former, today in renamed.items():
        if former in values:
            yield _Translation(today, (former,))
    for name, convert in _NOW_JSON.items():
        if name in values and not values[name].startswith("{"):
            yield _Translation(name, (name,), convert)
    if _accepts_foreign(values):
        yield _Translation("FOREIGN", tuple(name for name in FOREIGN if name in values), _foreign)
    if destinations := _destination_names(values):
        yield _Translation("OUTBOX_DESTINATIONS", destinations, _destinations)


def _service(role: str) -> _Translation:
    return _Translation("SERVICE", ("PIPELINE",), lambda values: f"{values['PIPELINE']}-{role}")


def _check_groups(values: _Values) -> None:
    if values.get("QUEUE_URL", "").endswith(".fifo") and "TENANT_GROUPS" not in values:
        warn("message groups differ from those in 0.1; set CLAIM_CHECK_TENANT_GROUPS=false to keep the old ones")


def _check_tracing(values: _Values) -> None:
    if _is_true(values, "TRACING"):
        without_tracer(f"{SETTING_PREFIX}TRACING=true")
    elif "TRACING" in values:
        without_effect(f"{SETTING_PREFIX}TRACING")


def _check_reconciler(values: _Values) -> None:
    if _is_true(values, "RECONCILER_DELETE"):
        warn_visibly(
            f"{SETTING_PREFIX}RECONCILER_DELETE=true has no effect: the reconciler no longer deletes unpublished "
            "payloads; the lifecycle rule of the bucket does. Fix: remove the variable. To delete completed payloads "
            f"early, set {SETTING_PREFIX}RECONCILER_KEEP_COMPLETED_SECONDS"
        )
    elif "RECONCILER_DELETE" in values:
        without_effect(f"{SETTING_PREFIX}RECONCILER_DELETE")
    for name in RECONCILER_TUNING:
        if name in values:
            without_effect(SETTING_PREFIX + name)
    if "RECONCILER" in values and "BEFORE_SEND_SECONDS" in values:
        without_effect(f"{SETTING_PREFIX}BEFORE_SEND_SECONDS of a reconciler")


def _words(text: str) -> list[str]:
    return [word.strip() for word in text.split(",") if word.strip()]


def _is_true(values: _Values, name: str) -> bool:
    """Return whether a variable is set to ``true``.

    An invalid value counts as false rather than as an error, because release 0.2 ignored these variables.
    """
    return values.get(name, "").lower() == "true"


def _flag(values: _Values, name: str, *, default: bool) -> bool:
    text = values.get(name, str(default)).lower()
    if text not in {"true", "false"}:
        raise InvalidSetting(f"{SETTING_PREFIX}{name} = {text!r}: must be true or false")
    return text == "true"


def _json(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))


def _event_type(entry: str) -> tuple[str, list[int]] | None:
    name, _, versions = entry.partition(":")
    numbers = versions.split("|")
    if not is_name(name) or not all(number.isascii() and number.isdigit() for number in numbers):
        return None
    return name, [int(number) for number in numbers]


def _event_types(values: _Values) -> str:
    text = values["EVENT_TYPES"]
    accepted = {}
    for entry in _words(text):
        event_type = _event_type(entry)
        if event_type is None:
            raise InvalidSetting(f'{SETTING_PREFIX}EVENT_TYPES = {text!r}: must be JSON, such as {{"Uploaded":[1,2]}}')
        name, versions = event_type
        accepted[name] = versions
    return _json(accepted)


def _tables(values: _Values, name: str) -> str:
    tables = {}
    for entry in _words(values[name]):
        owner, _, table = entry.partition("=")
        if not is_name(owner) or not table:
            raise InvalidSetting(f'{SETTING_PREFIX}{name} = {values[name]!r}: must be JSON, such as {{"name":"Table"}}')
        tables[owner] = table
    return _json(tables)


_NOW_JSON: Final[Mapping[str, Callable[[_Values], str]]] = {
    "EVENT_TYPES": _event_types,
    "RECONCILER_INBOXES": lambda values: _tables(values, "RECONCILER_INBOXES"),
    "RECONCILER_OUTBOXES": lambda values: _tables(values, "RECONCILER_OUTBOXES"),
}


def _accepts_foreign(values: _Values) -> bool:
    return "FOREIGN_TENANT" in values or "FOREIGN_EVENT_TYPE" in values


def _foreign(values: _Values) -> str:
    if "FOREIGN_TENANT" not in values:
        raise InvalidSetting(f"{SETTING_PREFIX}FOREIGN_TENANT is not set; foreign messages need a tenant")
    text = values.get("FOREIGN_EVENT_TYPE", "")
    event_type = _event_type(text)
    if event_type is None or "|" in text:
        raise InvalidSetting(f"{SETTING_PREFIX}FOREIGN_EVENT_TYPE = {text!r}: must have the form OrderPlaced:1")
    name, versions = event_type
    foreign = {
        "tenant_id": values["FOREIGN_TENANT"],
        "event_type": name,
        "event_version": versions[0],
        "buckets": _words(values.get("FOREIGN_BUCKETS", "")),
        "allow_unverified": _flag(values, "ALLOW_UNVERIFIED", default=False),
        "plain_bodies": _flag(values, "FOREIGN_PLAIN_BODIES", default=True),
    }
    if "FOREIGN_CONTENT_TYPE" in values:
        foreign["content_type"] = values["FOREIGN_CONTENT_TYPE"]
    return _json(foreign)


def _destination_names(values: _Values) -> tuple[str, ...]:
    """Return the names of the outbox's destination variables, which are numbered from 1 without gaps."""
    names: list[str] = []
    while (name := f"OUTBOX_DESTINATION_{len(names) + 1}") in values:
        names.append(name)
    return tuple(names)


def _destinations(values: _Values) -> str:
    destinations = {}
    for variable in _destination_names(values):
        try:
            entries = json.loads(values[variable])
        except ValueError:
            entries = None
        if not isinstance(entries, dict) or not all(isinstance(text, str) for text in entries.values()):
            raise InvalidSetting(f"{SETTING_PREFIX}{variable}: must be a JSON object with string values")
        name = entries.pop("name", "")
        destinations[name] = _destination(entries)
    return _json(destinations)


def _destination(entries: dict[str, str]) -> dict[str, Any]:
    on_poison = entries.pop("onPoison", "block")
    producer = {name.lower(): text for name, text in entries.items() if text}
    producer.pop("tracing", None)  # an outbox never traced its producers
    if pipeline := producer.pop("pipeline", None):
        producer["service"] = f"{pipeline}-producer"
    return {"producer": producer, "on_poison": "continue" if on_poison == "park" else on_poison}

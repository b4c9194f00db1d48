"""Finds orphaned payloads, and events whose payload is missing. It deletes nothing."""

import json
import os
import secrets
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from claim_check.errors import ClaimCheckError, InvalidSetting, ReadRefused, Unavailable
from claim_check.outbox.wiring import outbox_table
from claim_check.reconciliation import Finding
from claim_check.reconciliation.runs import MemoryCheckpoint, Progress
from claim_check.reconciliation.unreceived import UnreceivedPayload
from claim_check.reconciliation.wiring import payload_reconciliation
from claim_check.runtime import Runtime
from claim_check.settings import ConsumerSettings, ReconcilerSettings, RelaySettings
from claim_check.spec.tables import is_database_url
from claim_check_ops.discovery.catalog import Catalog, Target, one_name
from claim_check_ops.discovery.components import CONSUMER_VARIABLE, Consumer, Outbox, PayloadUser, Reconciler
from claim_check_ops.discovery.former_retention import SHORTEST_PLAN_SECONDS, former_retention_of
from claim_check_ops.discovery.inventory import DeploymentNotFound, Inventory, NoDeployment, unreadable, why_unreadable
from claim_check_ops.shell.suggestions import suggest

MAX_SAMPLES: Final = 20
"""The maximum number of findings of each kind to show."""

BY_HAND: Final = "by-hand"
"""The reconciler name to use when the CLI reconciles a bucket that has no `Reconciler` deployed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Scope:
    """What a run compares: a bucket with its inboxes and outboxes, and optionally with one consumer's inbox alone."""

    settings: ReconcilerSettings
    consumer: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class Reconciled:
    """A run's result. Payloads without a row are ``unreceived``, unless they're old enough for it to have expired."""

    counts: Mapping[str, int]
    resumed: bool
    samples: list[Finding]
    unreceived: list[UnreceivedPayload]
    may_have_been_processed: list[UnreceivedPayload]


def find_scope(
    catalog: Catalog,
    *,
    function: str | None = None,
    bucket: str | None = None,
    reconciler: str | None = None,
    consumer: str | None = None,
    on_skipped: Callable[[str], None],
    **options: str | int | None,
) -> Scope:
    """Take the settings of the deployed `Reconciler` or, without one, cover all inboxes and outboxes of the bucket.

    ``on_skipped`` receives a warning about each outbox or function that is left out. ``options`` override settings.
    """
    named = [one for one in _consumers(catalog) if consumer in {one.consumer, one.service}] if consumer else []
    if len({(one.consumer, one.bucket) for one in named}) > 1:  # the other options must then select the bucket
        named = []
    if named and not (bucket or reconciler or function):
        bucket = named[0].bucket
    try:
        deployed = catalog.one(
            Reconciler, Target(name=one_name(reconciler=reconciler, bucket=bucket), function=function)
        )
    except NoDeployment:
        if function is not None or reconciler is not None:
            raise
        variables = _by_hand(catalog.inventory, bucket, on_skipped) | ReconcilerSettings.to_environment(**options)
        settings = ReconcilerSettings.from_environment(variables)
    else:
        settings = deployed.settings_with(**options)
    if named and named[0].bucket == settings.bucket:
        consumer = named[0].consumer
    if consumer is not None and consumer not in settings.inboxes:
        raise InvalidSetting(
            f"--consumer: {consumer!r} is not a known consumer of bucket {settings.bucket}. "
            f"Fix: name one of {', '.join(sorted(settings.inboxes))}"
        )
    return Scope(settings=settings, consumer=consumer)


def compare(
    catalog: Catalog,
    scope: Scope,
    *,
    checkpoint: Path | None,
    with_unreceived: bool,
    on_skipped: Callable[[str], None],
    on_progress: Callable[[Mapping[str, int]], None],
) -> Reconciled:
    """Compare the bucket with the rows. ``with_unreceived`` reads it again, to list events that may have been lost."""
    settings = scope.settings
    samples = defaultdict[str, list[Finding]](list)

    def keep(finding: Finding) -> None:
        if len(samples[finding.kind]) < MAX_SAMPLES:
            samples[finding.kind].append(finding)

    if settings.name == BY_HAND:
        settings = replace(settings, outboxes=_readable_outboxes(settings.outboxes, on_skipped))
    saved = MemoryCheckpoint() if checkpoint is None else CheckpointFile(checkpoint)
    reconciliation = payload_reconciliation(
        settings, runtime=Runtime(), checkpoint=saved, dry_run=True, on_finding=keep
    )
    report = reconciliation.run(on_progress=on_progress)
    payloads = reconciliation._unreceived(scope.consumer) if with_unreceived else []  # noqa: SLF001 - not public API
    remembered_since = 0.0
    if payloads:
        users = [
            one for one in _consumers(catalog) if one.bucket == settings.bucket and one.consumer in settings.inboxes
        ]
        if named := [one for one in users if one.consumer == scope.consumer]:
            payloads = [payload for payload in payloads if any(_accepts(one, payload) for one in named)]
        remembered_since = Runtime().now() - _shortest_retention(users)
    return Reconciled(
        counts=report.counts,
        resumed=report.resumed,
        samples=[finding for of_one_kind in samples.values() for finding in of_one_kind],
        unreceived=[payload for payload in payloads if payload.stored_at > remembered_since],
        may_have_been_processed=[payload for payload in payloads if payload.stored_at <= remembered_since],
    )


def _consumers(catalog: Catalog) -> list[ConsumerSettings]:
    if catalog.environment.get(ReconcilerSettings.variable("bucket")):  # the shell's settings replace all lookups
        return []
    try:
        return [consumer.settings for consumer in Consumer.among(catalog.inventory.functions_and_workers())]
    except ClaimCheckError:  # the command works without permission to look up consumers
        return []


def _accepts(consumer: ConsumerSettings, payload: UnreceivedPayload) -> bool:
    if consumer.tenants and payload.tenant_id not in consumer.tenants:
        return False
    return not consumer.event_types or payload.event_type in consumer.event_types


def _shortest_retention(consumers: Iterable[ConsumerSettings]) -> float:
    try:
        return min(map(former_retention_of, consumers), default=SHORTEST_PLAN_SECONDS)
    except ClaimCheckError:
        return SHORTEST_PLAN_SECONDS


def _by_hand(inventory: Inventory, name: str | None, on_skipped: Callable[[str], None]) -> dict[str, str]:
    """Return the variables that a `Reconciler` would have, with every table that uses the bucket."""
    bucket, *others = sorted(
        {user.short_name for user in Catalog(inventory, {}).matching(PayloadUser, Target(name=name))}
    )
    if others:
        names = ", ".join([bucket, *others])
        raise DeploymentNotFound(f"There are {len(others) + 1} payload buckets. Fix: name one with --bucket: {names}")
    inventory.reject_outdated(lambda function: function.mentions(bucket))
    users = [user.function.variables for user in PayloadUser.among(inventory.functions_and_workers(), bucket)]
    pairs = [(user[CONSUMER_VARIABLE], user[ConsumerSettings.variable("inbox_table")]) for user in users]
    inboxes = dict(pairs)
    if ambiguous := sorted({consumer for consumer, table in pairs if table != inboxes[consumer]}):
        raise DeploymentNotFound(
            f"Several consumers of bucket {bucket} share a name but have different inboxes: "
            f"{', '.join(ambiguous)}. Fix: rename one only if it has never run. Under another name, or in a new "
            "pipeline, it would forget which events and items it has committed"
        )
    if functions := unreadable(inventory.functions):
        on_skipped(
            "An inbox or outbox may not be covered, in which case its events may be listed as lost. "
            f"{why_unreadable(*functions)}"
        )
    outboxes = _outboxes(inventory, bucket, on_skipped)
    return ReconcilerSettings.to_environment(name=BY_HAND, bucket=bucket, inboxes=inboxes, outboxes=outboxes)


def _outboxes(inventory: Inventory, bucket: str, on_skipped: Callable[[str], None]) -> dict[str, str]:
    """Return the outbox table of each destination that stores payloads in the bucket, and report any left out."""
    tables: dict[str, str] = {}
    variable = RelaySettings.variable("destinations")  # during a deployment, an outbox's functions can differ in these
    relays = {
        (number, function.variables.get(variable)): function
        for number, outbox in enumerate(Outbox.among(inventory.functions))
        for function in reversed(outbox.functions)
    }
    for relay in relays.values():
        left_out = f"The outbox of function {relay.deployed_name} is not covered"
        try:
            outbox = RelaySettings.from_environment(relay.variables)
        except InvalidSetting as error:
            on_skipped(f"{left_out}: {error}")
            continue
        for name, destination in outbox.destinations.items():
            if destination.producer.bucket == bucket and tables.setdefault(name, outbox.table) != outbox.table:
                on_skipped(
                    f"{left_out} for destination {name}, because another outbox has a destination with that name. "
                    "Its pending events may be listed as lost, and their payloads aren't checked. Before you "
                    f"republish an event, look for it with `{suggest('outbox list', selector='')}`."
                )
    return tables


def _readable_outboxes(outboxes: Mapping[str, str], on_skipped: Callable[[str], None]) -> dict[str, str]:
    """Leave out each outbox that can't be read, with a warning, so that a report needs only the inboxes.

    A temporary DynamoDB error is raised instead, because another run can succeed. PostgreSQL may never be reachable
    from this machine.
    """
    readable = {}
    for destination, table in outboxes.items():
        try:
            store = outbox_table(table)
            store.rows([destination])  # reading by key and reading the index need separate permissions
            next(store.open_rows("FAILED"), None)
        except ClaimCheckError as error:
            if isinstance(error, Unavailable) and not is_database_url(table):
                raise
            on_skipped(
                f"The outbox of destination {destination} is not covered, so its pending events may be listed as lost, "
                f"and their payloads aren't checked: {error}"
            )
        else:
            readable[destination] = table
    return readable


class CheckpointFile(MemoryCheckpoint):
    """A checkpoint for one command at a time. Only the file's owner can read it, because it has an object key."""

    def __init__(self, path: Path) -> None:
        self._path = path
        try:
            self.state = path.read_text(encoding="utf-8")
        except FileNotFoundError, NotADirectoryError:
            self.state = ""
        except (OSError, UnicodeDecodeError) as error:
            raise ReadRefused(f"the checkpoint {path} cannot be read: {type(error).__name__}") from error
        if self.state.strip() and not _is_checkpoint(self.state):
            raise InvalidSetting(
                f"--checkpoint {path}: is not a checkpoint, and would be overwritten. Fix: name a new file"
            )

    def save(self, state: str, *, owner: str, until: float) -> bool:
        temporary = self._path.with_name(f".{self._path.name}.{secrets.token_hex(4)}")
        try:
            descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            with os.fdopen(descriptor, "w", encoding="utf-8") as file:
                file.write(state)
            temporary.replace(self._path)
        except OSError as error:
            raise ReadRefused(f"the checkpoint {self._path} cannot be written: {error.strerror}") from error
        return super().save(state, owner=owner, until=until)


def _is_checkpoint(text: str) -> bool:
    return Progress.from_json(text, scope="") is not None and "after" in json.loads(text)

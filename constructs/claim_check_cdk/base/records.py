"""Lets a construct record what it is, for the rules and for other constructs, without knowing who reads it.

A record holds what no template shows, such as the queue that a monitor is meant to watch. It's a frozen dataclass that
is defined beside the construct that writes it, or an internal object that already has those facts as attributes::

    record(monitor, MonitoredConsumer(...))  # A `Record`, which `rules` checks at synthesis.
    record(outbox, Staging(...))  # An `AppRecord`, which a subscription looks up:
    waits = [staging.seconds for staging in recorded(subscription, Staging)]

A copy that `make fork` made has its own classes, so what it shares with the package goes by name instead, through
`apply_rules` and `shared.shared_facts`. Use those for nothing else.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from aws_cdk import Stack
from constructs import Construct, IConstruct

from claim_check_cdk.base.shared import app_of, cached, shared_list, stage_of
from claim_check_cdk.base.templates import Templates
from claim_check_cdk.base.validation import refuse_at_synth

Pack = Callable[[Templates, Sequence["Record"]], Iterable[str]]
"""Checks a stage's final templates and its records, and returns the errors that fail synthesis."""

packs: Final[list[Pack]] = []
"""The hook through which importing the package turns its rules on."""

_records: Final[dict[IConstruct, list[tuple[IConstruct, Record]]]] = {}
"""Each stage's records, with the construct that each was written for."""

_app_records: Final[dict[tuple[IConstruct, type], list[Any]]] = defaultdict(list)
"""Each app's records of each subclass of `AppRecord`."""


class Record:
    """A record that the rules check with the templates of its stage. An equal record counts once.

    It's dropped if the app removes the construct that it was written for, or the record itself if it's a construct.
    """


class AppRecord:
    """A record that constructs in any stage can look up with `recorded`.

    It's never dropped, because later constructs may have chosen their names by it.
    """


@dataclass(frozen=True)
class FinalStep(Record):
    """A change that only the final templates can decide. Steps run in order, before the rules."""

    run: Callable[[Templates], None]


@dataclass(frozen=True)
class UsedStack(Record):
    """A stack that has records. ``first`` is the first construct in it that wrote one."""

    stack: Stack
    first: IConstruct = field(compare=False)


@dataclass(frozen=True)
class OwnResource(Record):
    """A resource that a construct has created, and whose properties come in part from the user."""

    construct: IConstruct


@dataclass(frozen=True)
class RunsLibrary(Record):
    """Something in the stage runs the library: a function, a container, or a process that reads an output."""


def record(scope: IConstruct, fact: Record | AppRecord) -> None:
    """Keep a record for the construct ``scope``."""
    if isinstance(fact, AppRecord):
        _app_records[app_of(scope), type(fact)].append(fact)
    else:
        _add(scope, UsedStack(Stack.of(scope), scope))
        _add(scope, fact)


def recorded[Kind: AppRecord](scope: IConstruct, kind: type[Kind]) -> list[Kind]:
    """Return the records of one kind that have been written so far in the app of ``scope``, oldest first."""
    return list(_app_records[app_of(scope), kind])


def apply_rules(kind: str, part: object, *, scope: Any = None, **facts: object) -> None:
    """Record a bucket, a queue, or another part that apps can copy, so that the package checks the copies too.

    A copy has its own classes, so it names the ``kind`` of record, such as ``queue``, and passes the fields as
    ``facts``. `rules.parts` defines them. ``scope`` defaults to the part.
    """
    scope = scope or part
    entry = (stage_of(scope), kind, part, facts)
    if entry not in shared_list(scope, "parts"):
        shared_list(scope, "parts").append(entry)
        _add(scope, UsedStack(Stack.of(scope), scope))


def _add(scope: IConstruct, fact: Record) -> None:
    stage = stage_of(scope)
    if stage not in _records:
        _records[stage] = []
        # Copies of this code share one validation, so that an error that several of them find is printed once.
        checks = shared_list(stage, f"checks of {stage.node.path}")
        if not checks:
            refuse_at_synth(stage, lambda: [error for check in checks for error in check()])
        checks.append(lambda: _finish(stage))
    _records[stage].append((scope, fact))


def _current_records(stage: IConstruct) -> list[Record]:
    is_in_app = presence_test()
    current: list[Record] = []
    for scope, fact in _records[stage]:
        if fact not in current and is_in_app(scope) and (not isinstance(fact, Construct) or is_in_app(fact)):
            current.append(fact)
    return current


def presence_test() -> Callable[[IConstruct], bool]:
    """Return a test of whether a construct is still in its app. It caches, so make one for each synthesis."""

    @cached
    def is_in_app(construct: IConstruct) -> bool:
        node = construct.node
        parent = node.scope
        if parent is None:
            return True
        found = parent.node.try_find_child(node.id)
        # Another construct may have taken its ID. One that Node.js created is a new object each time, so can't tell.
        is_replaced = found is not construct and node.scopes[-1] is construct
        return found is not None and not is_replaced and is_in_app(parent)

    return is_in_app


def _finish(stage: IConstruct) -> list[str]:
    try:
        templates = Templates(stage)
    except RuntimeError as error:  # Return it, because raising would hide other validation errors.
        return [str(error)]
    records = _current_records(stage)
    for step in records:
        if isinstance(step, FinalStep):
            step.run(templates)
    return [error for pack in packs for error in pack(templates, records)]

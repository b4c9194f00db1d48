"""Mutates SQS records, and checks the invariants after a consumer has processed them."""

import copy
import json
import random
from collections.abc import Callable
from typing import Any

from claim_check.errors import PermanentError
from claim_check.messages.delivery import from_lambda
from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import decode
from tests.support.harness import DOCUMENTS, Fakes

JUNK: list[Any] = [
    None,
    True,
    False,
    0,
    -1,
    1.5,
    float("nan"),
    float("inf"),
    2**63,
    10**40,
    10**400,
    "",
    " ",
    "x",
    "..",
    "a/b",
    "#",
    "\x00\x1f\x7f",
    "\ud800",
    "\uffff",
    "\U0001f600",
    "x" * 5000,
    "aws:sqs",
    "9999-12-31T23:59:59.999999+00:00",
    "0001-01-01T00:00:00+23:59",
    "2026-07-06",
    "2026-07-06T10:15:30",
    "1E400",
    [],
    [None],
    {},
    {"a": {"b": [1, {"c": None}]}},
    b"bytes".hex(),
]

Mutation = Callable[[random.Random, Any], Any]


def paths_of(value: Any, path: tuple[Any, ...] = ()) -> list[tuple[Any, ...]]:
    """List every path in a JSON value, except the root."""
    children: list[tuple[Any, Any]] = []
    if isinstance(value, dict):
        children = list(value.items())
    elif isinstance(value, list):
        children = list(enumerate(value))
    return [found for key, child in children for found in ((*path, key), *paths_of(child, (*path, key)))]


def mutate_tree(rng: random.Random, tree: Any) -> Any:
    """Remove, replace, duplicate, or move part of a JSON value."""
    places = paths_of(tree)
    if not places:
        return rng.choice(JUNK)
    *above, key = rng.choice(places)
    parent = tree
    for step in above:
        parent = parent[step]
    kind = rng.randrange(5)
    if kind == 0:
        del parent[key]
    elif kind == 1:
        parent[key] = rng.choice(JUNK)
    elif kind == 2 and isinstance(parent[key], str):
        parent[key] = mutate_text(rng, parent[key])
    elif kind == 3 and isinstance(parent, list):
        parent.append(copy.deepcopy(parent[key]))
    elif isinstance(parent, dict):
        parent[rng.choice([*parent, "unknown"])] = copy.deepcopy(parent[key])
    return tree


def mutate_text(rng: random.Random, text: str) -> str:
    at = rng.randrange(len(text) + 1)
    kind = rng.randrange(6)
    if kind == 0:
        return text[:at]
    if kind == 1:
        return text[:at] + rng.choice(["\ud800", "\x00", "9" * 30, "9" * 6000, "/", ".", "ß", '"', "\\u"]) + text[at:]
    if kind == 2:
        return text[:at] + text[at + 1 :]
    if kind == 3:
        return text * 2
    if kind == 4:
        return rng.choice("[{") * rng.choice([1, 50_000]) + text
    return text[:at] + chr(rng.randrange(0x110000)) + text[at:]


def mutate_body(rng: random.Random, event: Any) -> Any:
    """Change something inside the JSON of one body."""
    record = rng.choice(event["Records"])
    try:
        document = json.loads(record["body"])
    except ValueError, RecursionError:
        return event
    record["body"] = json.dumps(mutate_tree(rng, document))
    return event


def mutate_raw_body(rng: random.Random, event: Any) -> Any:
    record = rng.choice(event["Records"])
    record["body"] = mutate_text(rng, record["body"])
    return event


KINDS: list[Mutation] = [mutate_tree, mutate_body, mutate_body, mutate_raw_body]


def acknowledged_rightly(world: Fakes, record: dict[str, Any]) -> bool:
    """Whether the record's work is done, or its copy is in the DLQ."""
    delivery = from_lambda(record)
    if delivery is None:
        return False
    if delivery.sqs_message_id in {original for original, _ in world.dead_lettered()}:
        return True
    try:
        envelope = decode(delivery.body)
    except PermanentError:
        return False
    row = world.table.rows.get(world.key(envelope))
    return row is not None and row.state == "COMPLETED" and row.fingerprint == envelope.fingerprint


def effects_are_true(world: Fakes, envelopes: list[Envelope]) -> bool:
    """Whether every effect came from a message whose payload matches its declared length and hash."""
    payloads: list[tuple[Envelope, Any]] = [(one, one.payload) for one in envelopes]
    real = {(f"{one.tenant_id}#{one.idempotency_key}", payload.sha256) for one, payload in payloads}
    items = [(item["pk"], item["sha256"]) for item in world.table.items(DOCUMENTS.name)]
    return set(items) <= real and len(items) == len({name for name, _ in items})


def envelopes_of(records: list[Any]) -> list[Envelope]:
    found = []
    for record in records:
        try:
            found.append(decode(record["body"]))
        except PermanentError, TypeError, KeyError:
            continue
    return found

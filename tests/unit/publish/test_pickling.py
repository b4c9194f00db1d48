"""Events, results and errors can travel between processes."""

import importlib
import pickle
import pkgutil
from http import HTTPStatus

import pytest

import claim_check
from claim_check import Event, Published, Unpublished, errors
from claim_check.consume.policy import ScheduledRetry
from claim_check.foreign import RawMessage
from claim_check.messages.event import has_encoded_json
from claim_check.payloads.room import StartOver
from claim_check.payloads.writer import PayloadWriter
from claim_check.testing import InMemoryObjects
from claim_check.testing.clock import ManualClock
from claim_check.testing.queue import InMemoryQueues
from tests.support.batches import results_of
from tests.support.producers import make_producer

FIELDS = {"event_type": "Ordered", "tenant_id": "acme"}
MAPPINGS = {"domain_ref": {"orderId": 7}, "attributes": {"country": "fr"}}

MAKERS = {
    errors.UploadRefused: lambda kind: kind(HTTPStatus.GONE, "payload", "late", limit="an hour", fix="upload it again"),
    errors.InvalidEvent: lambda kind: kind("tenant_id", "empty", limit="a name", fix="name it"),
    errors.InvalidArchivedMessage: lambda kind: kind("body", "is missing"),
    errors.InvalidJson: lambda kind: kind("Expecting value", "[\n,]", 2),
    errors.InvalidEncoding: lambda kind: kind(UnicodeDecodeError("utf-8", b"a\xff", 1, 2, "invalid"), "not text"),
    ScheduledRetry: lambda kind: kind("busy", seconds=5, cutoff=9),
    errors.RetryLater: lambda kind: kind("busy", seconds=5),
    StartOver: lambda kind: kind(spooled=True),
    errors.ClaimCheckError: lambda kind: kind("what happened"),
}
"""How to make an error, by its first base in this order."""


def copy_of(value, protocol=None):
    return pickle.loads(pickle.dumps(value, protocol))  # noqa: S301 - our own


def error_classes():
    for module in pkgutil.walk_packages(claim_check.__path__, "claim_check."):
        for value in vars(importlib.import_module(module.name)).values():
            is_error = isinstance(value, type) and issubclass(value, errors.ClaimCheckError)
            if is_error and value.__module__ == module.name:
                yield value


def test_every_error_keeps_its_class_text_and_attributes():
    kinds = list(error_classes())
    assert {errors.PublishError, StartOver, ScheduledRetry} <= set(kinds)
    for kind in kinds:
        error = next(make(kind) for base, make in MAKERS.items() if issubclass(kind, base))
        error.add_note("a note")
        copy = copy_of(error)
        assert (type(copy), str(copy), copy.args, vars(copy)) == (type(error), str(error), error.args, vars(error))


def test_pickling_an_encoding_error_preserves_the_offsets_of_the_invalid_bytes():
    copy = copy_of(MAKERS[errors.InvalidEncoding](errors.InvalidEncoding))
    assert (copy.encoding, copy.object, copy.start, copy.end, copy.reason) == ("utf-8", b"a\xff", 1, 2, "invalid")


@pytest.mark.parametrize("protocol", [0, pickle.HIGHEST_PROTOCOL])
@pytest.mark.parametrize("mappings", [{}, MAPPINGS])
def test_an_unpickled_event_equals_the_original_and_is_read_only(mappings, protocol):
    event = Event.json({"total": 3}, **FIELDS, **mappings)
    copy = copy_of(event, protocol)
    assert copy == event
    assert has_encoded_json(copy)
    with pytest.raises(TypeError):
        copy.attributes["country"] = "de"


def test_an_event_is_not_hashable():
    with pytest.raises(TypeError, match="unhashable"):
        hash(Event.json({"total": 3}, **FIELDS, **MAPPINGS))


@pytest.mark.parametrize("mappings", [{}, MAPPINGS])
def test_publish_results_equal_the_originals_after_pickling_and_unpickling(mappings):
    queues = InMemoryQueues(ManualClock())
    queues.create("https://sqs/1/orders")
    store = PayloadWriter(InMemoryObjects(), bucket="bucket", before_send_seconds=60)
    producer = make_producer(store, queues, queue_url="https://sqs/1/orders", max_payload_bytes=10)
    events = [
        Event.json(1, **FIELDS, **mappings),
        *(Event(payload=bytes(size), **FIELDS, **mappings) for size in (5, 11)),
    ]
    results = [producer.publish(events[0]), *results_of(producer, events)]
    *published, unpublished = copy_of(results)
    assert [type(result) for result in results] == [Published, Published, Published, Unpublished]
    assert published == results[:3]
    assert [result.envelope for result in published] == [result.envelope for result in results[:3]]
    assert (type(unpublished.error), str(unpublished.error)) == (type(results[3].error), str(results[3].error))


def test_a_raw_message_keeps_its_id():
    copy = copy_of(RawMessage("hi", id="m-1"))
    assert (copy.body, copy.id) == ("hi", "m-1")

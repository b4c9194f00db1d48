"""Redrive, archive and rerun of other producers' messages, by an operator who does not have the decoder."""

import json
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from claim_check.dead_letters.archive import decode_archived, encode_archived
from claim_check.foreign import Decoded
from claim_check_ops.operations.dlq import views
from tests.support.dlq_world import DlqWorld, broken
from tests.support.foreign_world import CONTENT, FOREIGN_BUCKET
from tests.support.harness import TENANT
from tests.support.other_producers import FORMS, PAYLOADS, SENDER, SHOP_MESSAGE, decode_shop

DOCUMENTS = FORMS | {"decoded": SHOP_MESSAGE}


class Shop(DlqWorld):
    """A consumer with a decoder, and one message for it."""

    def __init__(self, document, *, decoder=decode_shop, fifo=False):
        super().__init__(fifo=fifo)
        self.foreign = replace(SENDER, decode="not_installed:decode" if decoder else None)
        self.decoder = decoder
        self.payloads = []
        self.objects._write(FOREIGN_BUCKET, "in/1", CONTENT, "binary/octet-stream", {})
        self.send_body(json.dumps(document))

    def consumer(self, handler=None, **options):
        """It has the present decoder."""
        return super().consumer(handler or self.handle, foreign=self.foreign, decoder=self.decoder, **options)

    def handle(self, message, _tx):
        self.payloads.append(message.read())

    def dead_message(self):
        """The one dead-lettered message, as the command reads it."""
        (message,) = self.dlq().sample().messages
        return message


@pytest.mark.parametrize("fifo", [False, True])
@pytest.mark.parametrize(
    "form, decoder", [*((form, decode_shop) for form in DOCUMENTS), ("claim", None), ("CloudEvent", None)]
)
def test_a_dead_letter_from_another_producer_can_be_listed_redriven_and_rerun(form, decoder, fifo):
    world = Shop(DOCUMENTS[form], decoder=decoder, fifo=fifo)
    world.die(handler=broken)
    message = world.dead_message()
    assert (message.event_id, message.tenant_id, message.row.state) == ("e-1", TENANT, "DEAD_LETTERED")

    assert world.redrive_with(world.handle).outcomes() == {"completed": 1}

    row = world.table.rows[message.inbox_key]
    world.inbox().rerun(row)
    world.send_body(row.kept_message.rebuilt_body)
    world.settle()
    assert world.payloads == [PAYLOADS.get(form, CONTENT)] * 2


def test_redrive_skips_a_changed_payload_until_it_is_restored():
    world = Shop(FORMS["claim"], decoder=None)

    def put(content):
        now = datetime.fromtimestamp(world.clock.now(), UTC)
        world.objects._write(FOREIGN_BUCKET, "in/1", content, "binary/octet-stream", {}, started=now)

    put(CONTENT[::-1])
    world.die(handler=world.handle)
    assert world.redrive_with(world.handle).moved == []
    world.clock.advance(600)
    put(CONTENT)
    assert world.redrive_with(world.handle).outcomes() == {"completed": 1}


def test_the_dead_letter_details_view_omits_the_decoded_payload_key_by_default():
    world = Shop(SHOP_MESSAGE)
    world.die(handler=broken)
    shown = str(views.details(world.dead_message(), now=0, retention_seconds=1, reveal=False))
    assert "sourceQueue" in shown
    assert "in/1" not in shown


def test_an_archived_message_in_a_custom_format_keeps_its_decoded_event_id():
    world = Shop(SHOP_MESSAGE)
    world.die(handler=broken)
    (archived,) = world.archive_all().messages("documents-dlq")
    delivery = decode_archived(encode_archived(archived)).delivery
    (message,) = world.dlq().inspector.read([delivery], source="archive")
    assert message.event_id == "e-1"


@pytest.mark.parametrize(
    "faulty, error",
    [
        (lambda message: message.json()["none"], "decode: builtins.KeyError"),
        (lambda message: replace(decode_shop(message), tenant_id="t-2"), "payloadRef.key"),
        (lambda _: None, "body: has no event ID"),
    ],
)
def test_a_corrected_decoder_takes_effect_with_a_redrive(faulty, error):
    world = Shop(SHOP_MESSAGE, decoder=faulty)
    world.settle()
    assert world.dead_message().error.startswith(error)
    assert "failed" in world.redrive_with(world.handle).stopped, "the canary is refused again"

    world.decoder = decode_shop
    assert world.redrive_with(world.handle).succeeded
    assert (world.payloads, world.dead_ids()) == ([CONTENT], [])


def test_a_message_can_be_redriven_after_sqs_itself_moves_it_to_the_dead_letter_queue():
    world = Shop(SHOP_MESSAGE)
    world.queue._move(world.queue._queue(world.queue_url), *world.queued(), world.dlq_url)
    assert world.dead_message().reason == "Untraced"
    assert world.redrive_with(world.handle).succeeded
    assert world.payloads == [CONTENT]


def test_a_dead_letter_keeps_its_failure_reason_when_a_custom_decoder_returns_a_very_large_payload():
    world = Shop("x" * 600_000, decoder=lambda message: Decoded(message_id="1", event_type="A", payload=message.body))
    world.die(handler=broken)
    assert world.dead_message().reason == "HandlerFailed"
    assert world.redrive_with(world.handle).succeeded
    assert len(world.payloads) == 1

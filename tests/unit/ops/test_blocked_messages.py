"""The message that blocks a FIFO group can be exported, and can still be exported and processed after a skip."""

import hashlib
import json
from dataclasses import replace
from pathlib import Path

import pytest
from typer.testing import CliRunner

from claim_check.aws import wiring
from claim_check.consume.inbox import Inbox
from claim_check.foreign import Decoded
from claim_check.messages.delivery import MessageAttribute
from claim_check.messages.envelope import encode
from claim_check.settings import ConsumerSettings
from claim_check.testing import run_exported
from claim_check.testing.faults import Crash
from claim_check.wire_format import ATTRIBUTE_PAYLOAD_SIZE
from claim_check_ops.cli import app
from claim_check_ops.dlq.queue import DeadLetterQueue
from claim_check_ops.terminal import iso
from tests.support.dlq_world import DlqWorld, broken
from tests.support.fakes.inbox_reader import FakeInboxReader
from tests.support.foreign_world import FOREIGN, FOREIGN_BUCKET, pointer, size
from tests.support.harness import TTL_SECONDS


def text(length):
    return json.dumps(hashlib.shake_128().hexdigest(length // 2)).encode()


CONTENT = text(60_000)


class _Pipeline:
    """A pipeline with ``on_poison="block"``, and its operator."""

    def __init__(self, monkeypatch):
        self.world = world = DlqWorld(fifo=True)
        self.settings = replace(world.dlq().settings, dlq_url=None)
        self.decoder = None
        self.seen = []
        inbox = FakeInboxReader(world.table.rows, world.faults)
        inbox.replace = world.table.replace

        def of(cls, settings, *, url, **_):
            return cls(**vars(world.dlq()) | {"settings": settings, "url": url, "inbox": inbox})

        monkeypatch.setattr(DeadLetterQueue, "of", classmethod(of))
        monkeypatch.setattr(ConsumerSettings, "from_environment", lambda *_: self.settings)
        monkeypatch.setattr("claim_check_ops.deployments.archive_bucket", lambda *_: None)
        monkeypatch.setattr(wiring, "inbox_table", lambda _: inbox)
        monkeypatch.setattr("time.time", world.clock.now)

    def consumer(self, handler):
        foreign = self.settings.foreign
        return self.world.consumer(handler, dead_letter=False, foreign=foreign, decoder=self.decoder)

    def fail(self, handler=broken):
        self.world.pass_time()
        self.world.deliver(self.consumer(handler))

    def record(self, message, _tx):
        self.seen.append((message.message_id, message.read(), dict(message.attributes)))

    def settle(self):
        self.world.settle(lambda: self.consumer(self.record))

    def row(self):
        (row,) = self.world.table.rows.values()
        return row

    def run(self, *arguments, code=0):
        variables = {
            "CLAIM_CHECK_CONSUMER": self.settings.consumer,
            "CLAIM_CHECK_BUCKET": self.settings.bucket,
            "CLAIM_CHECK_QUEUE_URL": self.settings.queue_url,
            "CLAIM_CHECK_INBOX_TABLE": "inbox",
            "CLAIM_CHECK_INBOX_TTL_SECONDS": str(TTL_SECONDS),
            "CLAIM_CHECK_HANDLER": "h:h",
        }
        result = CliRunner().invoke(app, arguments, env=variables, catch_exceptions=False)
        assert result.exit_code == code, result.output
        return " ".join(result.output.split())


@pytest.fixture
def pipeline(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    return _Pipeline(monkeypatch)


def send(pipeline, kind):
    world = pipeline.world
    attributes = {"signature": MessageAttribute(data_type="Binary", value=b"\0\xff")}
    if kind in {"claim", "inline"}:
        return world.send_body(encode(world.envelope(CONTENT, inline=kind == "inline")), attributes=attributes)
    pipeline.settings = replace(pipeline.settings, foreign=FOREIGN)
    if kind == "plain body":
        return world.send_body(CONTENT.decode(), attributes=attributes)
    if kind == "pointer":
        world.objects._write(FOREIGN_BUCKET, "in/1", CONTENT, "binary/octet-stream", {})
        return world.send_body(pointer("in/1"), attributes=attributes | {ATTRIBUTE_PAYLOAD_SIZE: size(len(CONTENT))})
    pipeline.settings = replace(pipeline.settings, foreign=replace(FOREIGN, decode="theirs:decode"))
    pipeline.decoder = lambda _: Decoded(message_id="t-1", payload=CONTENT.decode())
    return world.send_body("<their format/>", attributes=attributes)


@pytest.mark.parametrize("kind", ["claim", "inline", "plain body", "pointer", "decoder"])
def test_export_skip_export_and_rerun(pipeline, kind):
    send(pipeline, kind)
    pipeline.fail()
    identity = pipeline.row().message_id
    queued = repr(pipeline.world.queued())
    pipeline.run("dlq", "export", identity, "blocking")
    assert repr(pipeline.world.queued()) == queued, "neither received nor made visible"

    assert "keeps a copy of the message until" in pipeline.run("inbox", "skip", identity)
    assert pipeline.row().state == "FAILED", "a dry run"
    pipeline.run("inbox", "skip", identity, "--go")
    pipeline.settle()
    assert pipeline.seen == []
    pipeline.run("dlq", "export", identity, "skipped")

    pipeline.world.busy.meanwhile = lambda: pipeline.world.deliver(pipeline.consumer(pipeline.record))
    pipeline.run("inbox", "rerun", "--id", identity, "--go")
    assert "add --before" in pipeline.run("inbox", "rerun", "--id", identity, "--go", code=1), "only once"
    for folder in ("blocking", "skipped"):
        run_exported(pipeline.record, folder)
    assert pipeline.seen == [(identity, CONTENT, {"signature": b"\0\xff"})] * 3
    assert len(pipeline.row().message or "") <= 2048, "a completed row drops the copy"


@pytest.mark.parametrize("kind", ["claim", "inline"])
def test_the_copy_lasts_as_long_as_its_payload(pipeline, kind):
    sent_at = pipeline.world.clock.now()
    send(pipeline, kind)
    pipeline.fail()
    pipeline.world.clock.advance(3600)
    start = sent_at if kind == "claim" else pipeline.world.clock.now()
    printed = pipeline.run("inbox", "skip", pipeline.row().key, "--json")
    assert json.loads(printed)["copyKeptUntil"] == iso(start + TTL_SECONDS)


def test_a_message_that_crashes_its_process_is_exported(pipeline):
    def crash(*_):
        raise Crash

    send(pipeline, "inline")
    for _ in range(2):
        with pytest.raises(Crash):
            pipeline.fail(crash)
    assert pipeline.row().state == "IN_PROGRESS"
    pipeline.run("dlq", "export", pipeline.row().message_id, "case")
    assert Path("case/payload").read_bytes() == CONTENT


@pytest.mark.parametrize("why", ["keep_messages=False", "larger than 256 KiB", "up to version 0.3"])
def test_the_operator_is_warned_if_there_is_no_copy(pipeline, monkeypatch, why):
    world = pipeline.world
    world.send(world.envelope(text(600_000) if "larger" in why else CONTENT, inline=True))
    if "larger" not in why:
        inbox = Inbox.__init__
        monkeypatch.setattr(Inbox, "__init__", lambda *given, **named: inbox(*given, **named, keep_messages=False))
        pipeline.settings = replace(pipeline.settings, keep_messages="0.3" in why)
    pipeline.fail()
    identity = pipeline.row().message_id
    assert why in pipeline.run("dlq", "export", identity, "case", code=1)
    assert not Path("case").exists()
    for go in ([], ["--go"]):
        printed = pipeline.run("inbox", "skip", identity, *go)
        assert printed.startswith("Warning:")
        assert why in printed
        assert "dlq export" not in printed


@pytest.mark.parametrize("length", [10, 60_000])
def test_a_consumer_with_a_dead_letter_queue_saves_the_copy_after_the_skip(pipeline, length):
    world = pipeline.world
    pipeline.settings = world.dlq().settings
    body = encode(world.envelope(text(length), inline=True, identity="e-1"))
    world.send_body(body, attributes={"color": MessageAttribute(data_type="String", value="red")})
    world.deliver(world.consumer(broken))
    assert pipeline.row().message is None
    pipeline.run("inbox", "skip", "e-1", "--go")
    world.settle(lambda: world.consumer(broken))
    pipeline.run("dlq", "export", pipeline.row().key, "case")
    run_exported(pipeline.record, "case")
    assert pipeline.seen == [("e-1", text(length), {"color": "red"})]


def test_an_erased_copy_does_not_come_back(pipeline):
    send(pipeline, "inline")
    pipeline.fail()
    identity = pipeline.row().message_id
    pipeline.run("inbox", "skip", identity, "--go")
    pipeline.world.inbox().erase(pipeline.row())
    pipeline.settle()
    assert pipeline.row().message is None
    assert "No blocking or skipped event" in pipeline.run("dlq", "export", identity, "case", code=1)

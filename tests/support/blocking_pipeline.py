"""A FIFO pipeline without a dead-letter queue, on fakes, with the CLI."""

from dataclasses import replace

from claim_check import inbox_stores
from claim_check.settings import ConsumerSettings
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from tests.support.cli import run_cli
from tests.support.dlq_world import DlqWorld, broken
from tests.support.fakes.inbox_reader import FakeInboxReader
from tests.support.harness import TTL_SECONDS


class BlockingPipeline:
    """A pipeline with ``on_poison="block"``, and its operator."""

    def __init__(self, monkeypatch):
        self.world = world = DlqWorld(fifo=True)
        self.settings = replace(world.dlq().settings, dlq_url=None)
        self.decoder = None
        self.seen = []
        self.inbox = inbox = FakeInboxReader(world.table.rows, world.faults)
        inbox.replace = world.table.replace

        def of(cls, settings, *, url, **_):
            return cls(**vars(world.dlq()) | {"settings": settings, "url": url, "inbox": inbox})

        monkeypatch.setattr(DeadLetterQueue, "of", classmethod(of))
        monkeypatch.setattr(ConsumerSettings, "from_environment", lambda *_: self.settings)
        monkeypatch.setattr("claim_check_ops.discovery.catalog.Catalog.archive_bucket", lambda *_: None)
        monkeypatch.setattr(inbox_stores, "inbox_table", lambda _: inbox)
        monkeypatch.setattr("time.time", world.clock.now)

    def consumer(self, handler):
        """Create a consumer with the current settings, as a cold start would."""
        rules = {name: getattr(self.settings, name) for name in ("foreign", "event_types", "tenants")}
        return self.world.consumer(handler, dead_letter=False, decoder=self.decoder, **rules)

    def fail(self, handler=broken):
        self.world.pass_time()
        self.world.deliver(self.consumer(handler))

    def record(self, message, _tx):
        """A handler that adds its message to ``seen``."""
        self.seen.append((message.message_id, message.read(), dict(message.attributes)))

    def settle(self):
        """Deliver to `record` until the queue is empty."""
        self.world.settle(lambda: self.consumer(self.record))

    def row(self):
        (row,) = self.world.table.rows.values()
        return row

    @property
    def variables(self):
        return {
            "CLAIM_CHECK_CONSUMER": self.settings.consumer,
            "CLAIM_CHECK_BUCKET": self.settings.bucket,
            "CLAIM_CHECK_QUEUE_URL": self.settings.queue_url,
            "CLAIM_CHECK_INBOX_TABLE": "inbox",
            "CLAIM_CHECK_INBOX_TTL_SECONDS": str(TTL_SECONDS),
            "CLAIM_CHECK_HANDLER": "h:h",
        }

    def run(self, *arguments, code=0):
        """Run a command, and return its output as one line."""
        result = run_cli(*arguments, env=self.variables)
        assert result.exit_code == code, result.output
        return " ".join(result.output.split())

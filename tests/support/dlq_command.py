"""Runs ``claim-check dlq`` on the fakes."""

import json
from pathlib import Path
from typing import Any

import pytest

from claim_check.settings import ConsumerSettings
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from tests.support.cli import run_cli
from tests.support.dlq_world import DlqWorld
from tests.support.harness import BUCKET, CONSUMER, TTL_SECONDS

FAST = ("--rate", "1000", "--settle", "1s")


class Command:
    """Runs the CLI against an in-memory dead-letter queue."""

    def __init__(self, world: DlqWorld, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.world, self.folder = world, folder
        self.archive_buckets: list[str | None] = []
        self.stderr = ""
        monkeypatch.setattr(DeadLetterQueue, "of", self._dlq)
        monkeypatch.chdir(folder)  # `delete` saves its backup in the working directory

    def _dlq(self, _settings: ConsumerSettings, *, url: str | None, archive_bucket: str | None) -> DeadLetterQueue:
        assert url == self.world.dlq_url
        self.archive_buckets.append(archive_bucket)
        return self.world.dlq()

    def run(self, *arguments: str, code: int = 0) -> Any:
        told = {
            "CLAIM_CHECK_CONSUMER": CONSUMER,
            "CLAIM_CHECK_BUCKET": BUCKET,
            "CLAIM_CHECK_QUEUE_URL": self.world.queue_url,
            "CLAIM_CHECK_DLQ_URL": self.world.dlq_url,
            "CLAIM_CHECK_INBOX_TABLE": "inbox",
            "CLAIM_CHECK_INBOX_TTL_SECONDS": str(TTL_SECONDS),
            "CLAIM_CHECK_HANDLER": "h:h",
        }
        result = run_cli("dlq", *arguments, settings=told)
        self.stderr = result.stderr
        assert result.exit_code == code, result.output
        assert self.world.all_visible()
        return json.loads(result.stdout) if "--json" in arguments and code in {0, 1} else result.output

"""A redrive that a page has started."""

from __future__ import annotations

import secrets
import threading
from contextlib import closing

from claim_check_ops.dlq.announcement import Announcement
from claim_check_ops.dlq.planner import RedrivePlanner
from claim_check_ops.dlq.queue import DeadLetterQueue
from claim_check_ops.dlq.redrive import Redrive, RedriveOptions
from claim_check_ops.dlq.report import Report
from claim_check_ops.terminal import operator


class RedriveThread(threading.Thread):
    """Runs a redrive, whose id is the name of the thread.

    Attributes:
        report: What it did, when it has ended.
    """

    def __init__(self, dlq: DeadLetterQueue, options: RedriveOptions) -> None:
        """Prepare it."""
        super().__init__(name=secrets.token_hex(6), daemon=False)
        self.options = options
        self.url, self.total, self.step, self.sent = dlq.url, options.max_messages, "starting", 0
        self.report: Report | None = None
        self._tag = Announcement(dlq, self.name)
        self._redrive = Redrive(
            dlq, RedrivePlanner(dlq), options, run=self.name, on_progress=self._count, heartbeat=self._tag.beat
        )

    def run(self) -> None:
        """Run it."""
        with closing(self._tag):
            self.report = self._redrive.run()

    def stop(self) -> None:
        """Stop it, and wait until it has released its messages."""
        self._tag.stopped_by = operator()
        self.join()

    def _count(self, step: str, messages: int, _: int) -> None:
        self.step, self.sent = step, self.sent + messages

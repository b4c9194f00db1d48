"""Lets operators see and stop each other's redrives. A running redrive puts a tag on its dead-letter queue."""

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

from botocore.exceptions import BotoCoreError, ClientError

from claim_check.aws.failures import code_of
from claim_check.stub_types import SQSClient
from claim_check_ops.operations.dlq.queue import DeadLetterQueue
from claim_check_ops.operations.dlq.report import Report
from claim_check_ops.shell.text import counted, operator

_PREFIX: Final = "claim-check:redrive:"
_STOP: Final = ":stop"
_VALUE: Final = re.compile(r"(\S+) sent=(\d+) at=(\d+)")
_READ_SECONDS: Final = 2
_WRITE_SECONDS: Final = 30
"""The interval between tag updates. It's long because CloudTrail and AWS Config record every change to a tag."""

_EXPIRY_SECONDS: Final = 300
"""How long a tag stays valid without an update. A killed redrive's messages stay hidden for the same time."""


class Stopped(Exception):
    """Raised to stop a redrive early. The message gives the reason."""


@dataclass(frozen=True, slots=True)
class Running:
    run: str
    operator: str
    sent: int

    def __str__(self) -> str:
        return f"redrive {self.run} by {self.operator}, which has sent at least {counted(self.sent, 'message')}"


def running(sqs: SQSClient, url: str, *, now: float) -> list[Running]:
    return _running(sqs.list_queue_tags(QueueUrl=url).get("Tags", {}), now)


def stop_all(dlq: DeadLetterQueue) -> list[Running]:
    redrives = running(dlq.sqs, dlq.url, now=dlq.runtime.now())
    if redrives:
        dlq.sqs.tag_queue(QueueUrl=dlq.url, Tags={f"{_PREFIX}{redrive.run}{_STOP}": operator() for redrive in redrives})
    return redrives


class Announcement:
    """The tag of one redrive. If SQS rejects a request, it only warns. Another thread may set ``stopped_by``."""

    def __init__(self, dlq: DeadLetterQueue, run: str) -> None:
        self._dlq = dlq
        self._key = _PREFIX + run
        self._read_at = self._written_at = float("-inf")
        self._warned = False
        self.stopped_by: str | None = None

    def beat(self, report: Report) -> None:
        """Refresh the tag, and raise `Stopped` if an operator has asked for that. It skips recent requests."""
        sqs = self._dlq.sqs
        url = self._dlq.url
        now = self._dlq.runtime.now()
        with self._warning():
            if now - self._written_at >= _WRITE_SECONDS:
                self._written_at = now
                sqs.tag_queue(QueueUrl=url, Tags={self._key: f"{operator()} sent={len(report.moved)} at={int(now)}"})
            if now - self._read_at >= _READ_SECONDS:
                self._read_at = now
                if name := sqs.list_queue_tags(QueueUrl=url).get("Tags", {}).get(self._key + _STOP):
                    self.stopped_by = name
        if self.stopped_by:
            raise Stopped(f"requested by {self.stopped_by}")

    def close(self) -> None:
        """Remove this redrive's tags from the dead-letter queue, and stale tags from redrives that were killed."""
        sqs = self._dlq.sqs
        url = self._dlq.url
        with self._warning():
            tags = sqs.list_queue_tags(QueueUrl=url).get("Tags", {})
            others = {_PREFIX + redrive.run for redrive in _running(tags, self._dlq.runtime.now())} - {self._key}
            ended = {key for key in tags if key.startswith(_PREFIX) and key.removesuffix(_STOP) not in others}
            sqs.untag_queue(QueueUrl=url, TagKeys=sorted({self._key, *ended}))

    @contextmanager
    def _warning(self) -> Iterator[None]:
        try:
            yield
        except (ClientError, BotoCoreError) as error:
            if not self._warned:
                fix = "allow sqs:ListQueueTags, sqs:TagQueue and sqs:UntagQueue on the dead-letter queue"
                self._dlq.observer.warn(
                    f"Other operators cannot see or stop this redrive: {code_of(error)}. Fix: {fix}"
                )
            self._warned = True


def _running(tags: Mapping[str, str], now: float) -> list[Running]:
    redrives = []
    for key, value in sorted(tags.items()):
        match = _VALUE.fullmatch(value)
        if match is None or not key.startswith(_PREFIX):
            continue
        name, sent, written_at = match.groups()
        if now - int(written_at) < _EXPIRY_SECONDS:
            redrives.append(Running(key.removeprefix(_PREFIX), name, int(sent)))
    return redrives

"""The simulated SQS queue behind `far_services`. It delivers each message once, and counts requests.

As in SQS, a receive waits for messages, and a FIFO group is blocked while any of its messages are in flight.
"""

from __future__ import annotations

import itertools
import threading
import time
from collections import Counter, deque
from typing import Any, Final

STATISTICS: Final = "Statistics"
"""An extra action that SQS doesn't have. It returns ``calls`` by action, and each message's ``deletedAt`` time."""


class FarQueue:
    """Serves SQS JSON protocol requests from a single queue, whichever queue URL they name."""

    def __init__(self) -> None:
        self._numbers = itertools.count()
        self._backlog: deque[dict[str, Any]] = deque()
        self._groups_in_flight: dict[str, str] = {}
        """The group of each FIFO message in flight, keyed by receipt handle."""
        self._calls: Counter[str] = Counter()
        self._deleted_at: list[float] = []
        self._changed = threading.Condition()

    def answer(self, action: str, request: dict[str, Any]) -> dict[str, Any]:
        """Carry out a request, and return the response body."""
        with self._changed:
            self._calls[action] += 1
            if action == STATISTICS:
                return {"calls": dict(self._calls), "deletedAt": list(self._deleted_at)}
            if action == "SendMessage":
                return {"MessageId": "0", "MD5OfMessageBody": "0"}
            if action == "GetQueueAttributes":
                return {"Attributes": self._attributes()}
            if action == "SendMessageBatch":
                return {"Successful": [self._send(entry) for entry in request["Entries"]], "Failed": []}
            if action == "ReceiveMessage":
                return {"Messages": self._receive(request)}
            entries = request.get("Entries", [])
            if action == "DeleteMessageBatch":
                self._delete(entries)
            return {"Successful": [{"Id": entry["Id"]} for entry in entries], "Failed": []}

    def _attributes(self) -> dict[str, str]:
        return {
            "QueueArn": "arn:aws:sqs:us-east-1:0:bench",
            "MessageRetentionPeriod": "60",
            "ApproximateNumberOfMessages": str(len(self._backlog)),
        }

    def _send(self, entry: dict[str, Any]) -> dict[str, Any]:
        name = f"{next(self._numbers)}"
        system = {"SentTimestamp": str(int(time.time() * 1000)), "ApproximateReceiveCount": "1"}
        system |= {name: entry[name] for name in ("MessageGroupId",) if name in entry}
        message = {"MessageId": name, "ReceiptHandle": name, "Body": entry["MessageBody"]}
        self._backlog.append(message | {"Attributes": system, "MessageAttributes": entry.get("MessageAttributes", {})})
        self._changed.notify_all()
        return {"Id": entry["Id"], "MessageId": name, "MD5OfMessageBody": ""}

    def _receive(self, request: dict[str, Any]) -> list[dict[str, Any]]:
        if not self._changed.wait_for(self._can_deliver, timeout=request.get("WaitTimeSeconds", 0)):
            return []
        count = min(request["MaxNumberOfMessages"], len(self._backlog))
        messages = [self._backlog.popleft() for _ in range(count)]
        if request["QueueUrl"].endswith(".fifo"):
            self._groups_in_flight |= {message["ReceiptHandle"]: _group(message) for message in messages}
        return messages

    def _can_deliver(self) -> bool:
        """Return whether the oldest message can be delivered: it exists, and its FIFO group has no message in flight.

        Real SQS would also look for messages of other groups, so this simulation is accurate only if a FIFO queue has a
        single group.
        """
        return bool(self._backlog) and _group(self._backlog[0]) not in self._groups_in_flight.values()

    def _delete(self, entries: list[dict[str, Any]]) -> None:
        self._deleted_at += [time.monotonic()] * len(entries)
        for entry in entries:
            self._groups_in_flight.pop(entry["ReceiptHandle"], None)
        self._changed.notify_all()


def _group(message: dict[str, Any]) -> str:
    return str(message["Attributes"].get("MessageGroupId", ""))

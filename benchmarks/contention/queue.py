"""A standard SQS queue with visibility timeouts, receive counts, and a dead-letter queue."""

import threading
import time
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final

from claim_check.spec.backoff import MIN_RECEIVE_COUNT

_POLL_SECONDS: Final = 0.05


@dataclass(slots=True)
class _Message:
    body: str
    receives: int = 0
    visible_at: float = 0.0


class Queue:
    """Serves SQS requests for one backlog. Any message that is sent counts as a dead letter.

    Attributes:
        drained: Set once no message is left.
        dead_letters: How many messages a consumer dead-lettered, or the redrive policy moved.
    """

    def __init__(self, bodies: Iterable[str]) -> None:
        self._messages = {str(number): _Message(body) for number, body in enumerate(bodies)}
        self._sent_at = time.time()
        self._redeliveries = 0
        self._lock = threading.Lock()
        self.drained = threading.Event()
        self.dead_letters = 0

    @property
    def left(self) -> int:
        """The number of messages in the queue, including invisible ones."""
        return len(self._messages)

    @property
    def failed_deliveries(self) -> int:
        """The number of deliveries after which a message was received again."""
        return self._redeliveries

    def answer(self, action: str, request: dict[str, Any]) -> dict[str, Any]:
        """Carry out a request, and return the response body."""
        for entry in request["Entries"]:
            if action == "DeleteMessageBatch":
                self.delete(entry["ReceiptHandle"])
            elif action == "ChangeMessageVisibilityBatch":
                self._hide(entry["ReceiptHandle"], entry["VisibilityTimeout"])
            else:
                with self._lock:
                    self.dead_letters += 1
        done = [{"Id": entry["Id"], "MessageId": entry["Id"], "MD5OfMessageBody": ""} for entry in request["Entries"]]
        return {"Successful": done, "Failed": []}

    def receive(self, count: int, visibility_seconds: float, *, wait_seconds: float) -> list[dict[str, Any]]:
        """Receive up to ``count`` messages, waiting for one to become visible."""
        give_up_at = time.monotonic() + wait_seconds
        while True:
            messages = self._receive_now(count, visibility_seconds)
            if messages or time.monotonic() >= give_up_at or self.drained.wait(_POLL_SECONDS):
                return messages

    def delete(self, receipt_handle: str) -> None:
        """Delete a message. An outdated receipt handle has no effect."""
        with self._lock:
            if name := self._name_of(receipt_handle):
                self._remove(name)

    def _hide(self, receipt_handle: str, seconds: float) -> None:
        with self._lock:
            if name := self._name_of(receipt_handle):
                self._messages[name].visible_at = time.monotonic() + seconds

    def _receive_now(self, count: int, visibility_seconds: float) -> list[dict[str, Any]]:
        with self._lock:
            now = time.monotonic()
            visible = [name for name, message in self._messages.items() if message.visible_at <= now]
            received = []
            for name in visible[:count]:
                message = self._messages[name]
                if message.receives >= MIN_RECEIVE_COUNT:
                    self.dead_letters += 1
                    self._remove(name)
                    continue
                self._redeliveries += message.receives > 0
                message.receives += 1
                message.visible_at = now + visibility_seconds
                received.append(self._delivery(name, message))
            return received

    def _delivery(self, name: str, message: _Message) -> dict[str, Any]:
        attributes = {"SentTimestamp": str(int(self._sent_at * 1000)), "ApproximateReceiveCount": str(message.receives)}
        handle = f"{name}#{message.receives}"
        return {"MessageId": name, "ReceiptHandle": handle, "Body": message.body, "Attributes": attributes}

    def _name_of(self, receipt_handle: str) -> str | None:
        name, _, receives = receipt_handle.partition("#")
        is_current = name in self._messages and self._messages[name].receives == int(receives)
        return name if is_current else None

    def _remove(self, name: str) -> None:
        del self._messages[name]
        if not self._messages:
            self.drained.set()

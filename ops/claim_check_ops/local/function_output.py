"""Shows the errors of the functions in the emulator, and what their handlers print."""

from __future__ import annotations

import json
import re
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, Final

from botocore.exceptions import BotoCoreError, ClientError

from claim_check_ops.aws import event_source_mappings

if TYPE_CHECKING:
    from claim_check_ops.local.embedded_aws import EmbeddedAws

_EVERY_SECONDS: Final = 2
_RUNTIME_LINES: Final = ("START RequestId", "END RequestId", "REPORT RequestId")
_CODE_FOLDER: Final = re.compile(r'(?<=File ")[^"]*/ministack-lambda-[^/"]*/code/')
"""Where one process of a function has its code. Without it, a path is that of the project."""


@contextmanager
def followed(aws: EmbeddedAws, show: Callable[[str], object]) -> Iterator[None]:
    """Pass each new line of the consumers to ``show``, from another thread."""
    output = FunctionOutput(aws)
    ended = threading.Event()

    def follow() -> None:
        while not ended.wait(_EVERY_SECONDS):
            with suppress(ClientError, BotoCoreError):  # a deployment can remove what it reads
                for line in output.new_lines():
                    show(line)

    follower = threading.Thread(target=follow, daemon=True)
    follower.start()
    try:
        yield
    finally:
        ended.set()
        follower.join()


class FunctionOutput:
    """Reads the logs of the functions that queues and streams invoke."""

    def __init__(self, aws: EmbeddedAws) -> None:
        """Nothing is read yet."""
        self._aws = aws
        self._seen: dict[str, Counter[str]] = {}
        self._tracebacks: set[tuple[str, str]] = set()

    def new_lines(self) -> Iterator[str]:
        """The errors and the plain output since the last call. A message's repeated traceback is shown once."""
        mappings = event_source_mappings(self._aws.lambda_)
        for function in sorted({mapping["FunctionArn"].split(":")[6] for mapping in mappings}):
            earlier = self._seen.get(function, Counter())
            current = Counter[str]()
            for entry in self._aws.lambda_logs(function):  # invocations end in any order, so an offset would not do
                current[entry] += 1
                if current[entry] > earlier[entry]:
                    yield from self._lines_of(entry)
            self._seen[function] = current

    def _lines_of(self, entry: str) -> Iterator[str]:
        for line in entry.splitlines():
            record = _record(line)
            if record is None:
                if not line.startswith(_RUNTIME_LINES):
                    yield line
            elif record.get("level") == "ERROR":
                yield from self._error_lines(record)

    def _error_lines(self, record: dict[str, Any]) -> Iterator[str]:
        message = record.get("messageId") or record.get("sqsMessageId") or "-"
        yield f"{record.get('service')}: message {message}: {record.get('errorCode', 'error')}: {record.get('message')}"
        traceback = _CODE_FOLDER.sub("", str(record.get("traceback") or record.get("exception") or ""))
        if (str(message), traceback) not in self._tracebacks:
            self._tracebacks.add((str(message), traceback))
            yield from (f"  {line}" for line in traceback.splitlines())


def _record(line: str) -> dict[str, Any] | None:
    """The fields of a line of Powertools: a log record, or metrics."""
    try:
        record = json.loads(line)
    except ValueError:
        return None
    return record if isinstance(record, dict) and record.keys() & {"level", "_aws"} else None

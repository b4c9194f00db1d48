"""Streams the logs of the emulator's Lambda functions to the terminal, in a readable format."""

import json
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager
from itertools import chain
from typing import Any, Final

from claim_check.telemetry.tracebacks import folded_traceback
from claim_check_ops.local.inside.handler_logging import OWN_LOCATION
from claim_check_ops.local.waiting import repeating
from claim_check_ops.shell.aws import event_source_mappings
lazy from claim_check_ops.local.edits import Edits
lazy from claim_check_ops.local.embedded_aws import EmbeddedAws

_EVERY_SECONDS: Final = 2
_RUNTIME_LINES: Final = ("START RequestId", "END RequestId", "REPORT RequestId")
_CODE_FOLDER: Final = re.compile(r'(?<=File ")[^"]*/ministack-lambda-[^/"]*/code/')
"""Matches the temporary folder that a function runs from. Removing it from a traceback leaves project paths."""

_RUNTIME_FRAME: Final = re.compile(
    r'^  File "(?:[^"]*/_worker\.py|[^"]*/importlib/__init__\.py|<frozen importlib).*\n(?:    .*\n)*', re.MULTILINE
)
_ONE_TRACEBACK: Final = r"Traceback \(most recent call last\):\n(?: .*\n)+.+\n"
_CAUSE: Final = r"\n(?:The above exception was|During handling of the above) .*\n\n"
_TRACEBACK: Final = re.compile(rf"^((?:{_ONE_TRACEBACK}{_CAUSE})*{_ONE_TRACEBACK})", re.MULTILINE)
_FRAME: Final = re.compile(r'File ".*')

_HIDDEN_FIELDS: Final = frozenset(
    {
        *("level", "message", "location", OWN_LOCATION, "timestamp", "service", "sampling_rate", "xray_trace_id"),
        *("cold_start", "function_arn", "function_memory_size", "function_name", "function_request_id"),
        *("queue", "sqsMessageId", "receiveCount", "traceId", "eventType", "tenantId", "correlationId"),
        *("domainRef", "payloadBucket", "payloadKeyHash", "payloadSizeBytes"),
        *("exception", "exception_name", "exception_notes", "frames", "stack_trace", "traceback"),
    }
)
"""The log fields to omit, because Powertools or the library adds them to every record, or they're shown separately."""


def followed(
    aws: EmbeddedAws, show: Callable[[str], object], edits: Edits | None = None
) -> AbstractContextManager[None]:
    """Pass new function logs, and notices about code edits, to ``show`` from a background thread during the block."""
    output = FunctionOutput(aws)

    def follow() -> None:
        for line in chain(edits.new_lines() if edits else (), output.new_lines()):
            show(line)

    return repeating(follow, seconds=_EVERY_SECONDS)


class FunctionOutput:
    """Reads new log lines from the functions that have an event source mapping."""

    def __init__(self, aws: EmbeddedAws) -> None:
        self._aws = aws
        self._seen: dict[str, Counter[str]] = {}
        self._tracebacks: set[tuple[str, ...]] = set()

    def new_lines(self) -> Iterator[str]:
        """Yield the log lines since the last call. A repeated traceback is shortened to its last line."""
        mappings = event_source_mappings(self._aws.lambda_)
        for function in sorted({mapping["FunctionArn"].split(":")[6] for mapping in mappings}):
            if not (logged := self._aws.lambda_logs(function)):  # the function may have been deleted
                continue
            group = self._aws._log_group_of(function)  # noqa: SLF001 - functions can share a log group
            earlier = self._seen.get(group, Counter())
            current = Counter[str]()
            entries = []
            for entry in logged:  # invocations finish in any order, so an offset won't work
                current[entry] += 1
                if current[entry] > earlier[entry]:
                    entries.append(entry)
            self._seen[group] = current
            yield from self._lines_of(entries)

    def _lines_of(self, entries: Iterable[str]) -> Iterator[str]:
        text = _RUNTIME_FRAME.sub("", "".join(f"{entry}\n" for entry in entries))
        for index, part in enumerate(_TRACEBACK.split(text)):
            if index % 2:
                yield from self._traceback_lines(part)
                continue
            for line in part.splitlines():
                if (record := _record(line)) is not None:
                    yield from self._record_lines(record)
                elif not line.startswith(_RUNTIME_LINES):
                    yield line

    def _record_lines(self, record: dict[str, Any]) -> Iterator[str]:
        location = record.get(OWN_LOCATION) or record.get("location")
        is_of_library = "service" in record and location is None
        if "_aws" in record or (is_of_library and record["level"] == "DEBUG"):
            return
        if is_of_library:
            message = record.get("messageId") or record.get("sqsMessageId") or "-"
            kind = record.get("errorCode") or str(record["level"]).lower()
            yield f"{record['service']}: message {message}: {kind}: {record.get('message')}"
        else:
            fields = (f"{name}={value}" for name, value in record.items() if name not in _HIDDEN_FIELDS)
            place = f"{record['level']} {location or ''}".rstrip()
            yield "  ".join((f"{place}: {record.get('message', '')}", *fields))
        if traceback := record.get("traceback") or record.get("exception"):
            yield from (f"  {line}" for line in self._traceback_lines(str(traceback)))

    def _traceback_lines(self, traceback: str) -> list[str]:
        """Return a traceback's lines, or only the last line if the same frames were already shown.

        Only the frames are compared, because the error text often differs between messages.
        """
        traceback = folded_traceback(_CODE_FOLDER.sub("", traceback), library_folder="claim_check/")
        frames = tuple(_FRAME.findall(traceback))
        lines = traceback.splitlines()
        if frames in self._tracebacks:
            return lines[-1:]
        self._tracebacks.add(frames)
        return lines


def _record(line: str) -> dict[str, Any] | None:
    """Parse a line as a Powertools log record or metrics document. Return None if it's neither."""
    try:
        record = json.loads(line)
    except ValueError:
        return None
    if isinstance(record, dict) and ("_aws" in record or record.keys() >= {"level", "message"}):
        return record
    return None

"""Publishes files as events. `send_outcomes` waits for what becomes of them."""

import os
import sys
import uuid
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from pathlib import Path
from typing import Any, Final

from claim_check.errors import EventTooLarge, InvalidEvent, Overtaken, PublishError
from claim_check.messages.event import Event
from claim_check.payloads.sections import check_size
from claim_check.payloads.source import Step
from claim_check.payloads.wrappers import can_seek
from claim_check.publish.sender import Published, Unpublished
from claim_check.settings import ProducerSettings
from claim_check.spec.limits import MIB
from claim_check.states.event_state import EventState
from claim_check_ops.discovery.catalog import Catalog
lazy from claim_check.publish.batch import OnBatchProgress
lazy from claim_check.publish.producer import Producer

STDIN: Final = "-"
BATCHED_BYTES: Final = 8 * MIB
"""Files up to this size are sent in batches."""

_HELD_BACK: Final = "an earlier file of this group failed. Fix: retry each file in order, with its ID as --id"


@dataclass(frozen=True, slots=True)
class File:
    """A file to send, with its event. ``size`` is None for a stream."""

    name: str
    event: Event
    size: int | None


@dataclass(frozen=True, slots=True)
class Sent:
    file: File
    result: Published | Unpublished
    state: EventState | None = None


def checked_files(names: Sequence[str], *, max_bytes: int, message_id: str | None, **fields: Any) -> list[File]:
    """Create an event for each file up front, so that errors are found before anything is sent."""
    return [_checked_file(name, max_bytes, message_id=message_id or str(uuid.uuid4()), **fields) for name in names]


def _checked_file(name: str, max_bytes: int, **fields: Any) -> File:
    if name == STDIN:
        return File(name, Event(payload=sys.stdin.buffer, **fields), None)
    path = Path(name)
    try:
        opened = path.open("rb")
    except OSError as error:
        fix = "check the path, and that it is not a directory"
        if name.startswith("s3://"):
            fix = "download it first, or have the pipeline load that bucket's files with load_from"
        raise InvalidEvent(
            "payload", f"{name} cannot be read ({error.strerror})", limit="a readable file", fix=fix
        ) from error
    if not can_seek(opened):  # a pipe can be opened only once
        return File(name, Event(payload=opened, **fields), None)
    with opened:
        size = os.fstat(opened.fileno()).st_size
    try:
        check_size(size, max_bytes)
    except EventTooLarge as error:
        raise EventTooLarge(error.field, f"{name} has {size} bytes", limit=error.limit, fix=error.fix) from None
    return File(name, Event(payload=path, **fields), size)


def send_files(
    producer: Producer, files: Sequence[File], on_progress: OnBatchProgress = lambda *_: None
) -> Iterator[Sent]:
    """Send files in order, small ones in batches, and yield each result. On a FIFO queue, a failure ends that."""
    first_index = 0
    failed = False
    for batch in batches(files):

        def moved(index: int, step: Step, done: int, total: int, start: int = first_index) -> None:
            on_progress(start + index, step, done, total)

        if failed:
            results: Sequence[Published | Unpublished] = [
                Unpublished(message_id=file.event.message_id, error=Overtaken(_HELD_BACK)) for file in batch
            ]
        else:
            try:
                results = producer.publish_batch([file.event for file in batch], on_progress=moved)
            except PublishError as error:
                results = error.results
        failed = producer.ordered and any(isinstance(result, Unpublished) for result in results)
        first_index += len(batch)
        yield from map(Sent, batch, map(_with_own_advice, results), strict=False)


def _with_own_advice(result: Published | Unpublished) -> Published | Unpublished:
    """Replace the library's advice to publish again, because repeating this command would create new events."""
    if isinstance(result, Unpublished) and isinstance(result.error, Overtaken):
        return replace(result, error=Overtaken(_HELD_BACK))
    return result


def batches(files: Sequence[File]) -> Iterator[list[File]]:
    for small, group in groupby(files, key=lambda file: file.size is not None and file.size <= BATCHED_BYTES):
        if small:
            yield list(group)
        else:
            yield from ([file] for file in group)


def is_destination_implied(catalog: Catalog) -> bool:
    """Return whether a variable names the destination, or all deployed functions publish to one topic or bus."""
    if ProducerSettings.variable("queue_url") in catalog.environment:
        return True
    destinations = {function.queue_url for function in catalog.inventory.functions if function.queue_url}
    return len(destinations) == 1 and destinations.pop().startswith("arn:")

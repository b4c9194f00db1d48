"""Warnings that ``dlq replace`` shows before it replaces a payload, such as when the new file is much smaller.

They don't stop the command, because the operator may intend the change.
"""

from __future__ import annotations

import codecs
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from rich.filesize import decimal

from claim_check.errors import ConsumeError
from claim_check.payloads.sections import CHUNK_BYTES
from claim_check.payloads.text import charset_of, declared_decoding
from claim_check_ops.operations.dlq.planner import MAY_BE_REPEATED, RedrivePlanner
from claim_check_ops.operations.dlq.replacement_message import dropped_original, note_for
from claim_check_ops.operations.dlq.uploads import current_upload, described
from claim_check_ops.shell.suggestions import suggest

if TYPE_CHECKING:
    from claim_check.messages.envelope import Envelope
    from claim_check.messages.payload_kinds import PinnedClaim
    from claim_check.payloads.source import PayloadSource
    from claim_check_ops.operations.dlq.queue import DeadLetterQueue
    from claim_check_ops.operations.events.dead_letters import DeadLetteredMessage

_USUAL_SHARE: Final = 0.9
"""A new file that is smaller than this fraction of the old one gets a warning, since corrections rarely are."""

_TWICE: Final = "If it is a correction of this file, continuing applies its rows twice."


def warnings_for(dlq: DeadLetterQueue, message: DeadLetteredMessage, old: Envelope, new: Envelope) -> Iterator[str]:
    """Yield the warnings that the operator should see before the file is replaced."""
    if message.row is None and RedrivePlanner(dlq).may_have_lost_row(message):
        yield f"Check your tables for this event first: {MAY_BE_REPEATED}."
    old_size = old.payload.content_length
    new_size = new.payload.content_length
    if new_size < _USUAL_SHARE * old_size:
        yield (
            f"The new file is much smaller than the old one: {decimal(new_size)} instead of {decimal(old_size)}. "
            "It must be the whole file. Once the event is completed, missing items cannot be added to it."
        )
    dropped = dropped_original(message.delivery, old, dlq.settings)
    if dropped is not None and (text := _newer_upload(dlq, dropped, old)):
        yield text
    if not dlq.settings.keep_messages and note_for(message.delivery, old, bucket=dlq.settings.bucket):
        yield (
            "This consumer has keep_messages=False, so `find` and `erase` will no longer know the sender's original "
            f"object. `{suggest('dlq show ID --reveal')}` prints its key until you replace the file."
        )


def charset_warnings(source: PayloadSource, inherited_type: str) -> Iterator[str]:
    """Warn if the old file's charset may garble the new file. Don't relabel it: other text can be valid UTF-8 too."""
    charset = charset_of(inherited_type)
    encoding = declared_decoding(inherited_type).encoding
    if encoding != "utf-8" and _looks_like_unmarked_utf8(source, rather_than=encoding):
        yield (
            f"The new file looks like UTF-8, but keeps the old file's charset, {charset}. If you saved it as UTF-8, "
            f'add --content-type "{inherited_type.partition(";")[0]}; charset=utf-8", or its text will be garbled.'
        )


def _looks_like_unmarked_utf8(source: PayloadSource, *, rather_than: str) -> bool:
    """Return whether a file is UTF-8 that another encoding would misread. A byte order mark overrides a charset."""
    pieces = (source.read_at(position, CHUNK_BYTES) for position in range(0, source.content_length, CHUNK_BYTES))
    try:
        characters = sum(map(len, codecs.iterdecode(pieces, "utf-8")))
    except UnicodeDecodeError:
        return False
    start = source.read_at(0, CHUNK_BYTES)
    lacks_wide_characters = rather_than.startswith(("utf-16", "utf-32")) and b"\0" not in start
    return (characters < source.content_length or lacks_wide_characters) and not start.startswith(codecs.BOM_UTF8)


def _newer_upload(dlq: DeadLetterQueue, dropped: PinnedClaim, old: Envelope) -> str | None:
    try:
        current = current_upload(dlq, dropped)
    except ConsumeError:
        return f"The drop bucket could not be checked for a newer upload with the same key. {_TWICE}"
    if current is None or current.event.idempotency_key == old.idempotency_key:
        return None
    return f"A {described(current)}. {_TWICE}"

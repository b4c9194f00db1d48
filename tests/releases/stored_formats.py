"""Tells the formats of stored data apart, so that only the release that introduced a format keeps a sample of it."""

import base64
import hashlib
import json
import re
import zlib
from pathlib import Path

_UUID = r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
_VARYING = re.compile(
    rf"(?P<uuid>{_UUID})"
    r"|(?P<time>\d{4}-\d\d-\d\dT[\d:.]+Z)"
    r"|(?P<postgres_time>\d{4}-\d\d-\d\dT[\d:.]+)"  # its width varies, because it has no trailing zeros
    r"|(?P<shard>(?<=orders#)[1-9]?\d\b)"
    r"|(?P<hour>(?<=@uploads#acme#)\d+)"
    r"|(?P<microseconds>\b\d{16}\b)"
    r"|(?P<milliseconds>\b0?\d{13}\b)"
    r"|(?P<fraction>\b\d{10}\.\d+)"
    r"|(?P<seconds>\b\d{10}\b)"
    r'|(?P<redrive>(?<=\\"run\\":\\")[0-9a-f]{12})'
    r"|(?P<port>(?<=127\.0\.0\.1:)\d+)"
    r"|(?P<line>(?<=\.py:)\d+)"
)
_COMPRESSED_COPY = re.compile(r'"c1(eJ[A-Za-z0-9+/=]+)"')
"""An inbox row's copy of a dead letter, which contains IDs and times too."""

_COMPRESSED_MESSAGE = re.compile(r'"z1(?:[^"\\]|\\.)*"')
"""A kept message, whose bytes vary with its time. Any other encoding of it needs another prefix."""


def samples_in(releases: Path) -> list[Path]:
    """Return the samples of all releases. A release that introduced no format has no ``stored`` folder."""
    return sorted(releases.glob("*/stored/*.json"))


def drop_known_formats(release: Path) -> None:
    """Delete the samples in a release's folder whose formats are already in the folders beside it."""
    known = {format_of(path) for path in samples_in(release.parent) if not path.is_relative_to(release)}
    for path in sorted(release.glob("stored/*.json")):
        if format_of(path) in known:
            path.unlink()


def format_of(path: Path) -> tuple[str, ...]:
    """Return a sample without what differs between two recordings, such as random IDs, times, and row order."""
    text = _COMPRESSED_COPY.sub(_decompressed, path.read_text(encoding="utf-8"))
    text = _COMPRESSED_MESSAGE.sub('"<z1>"', text)
    for random_id in re.findall(_UUID, text):
        # The key of a foreign message's inbox row is derived from its SQS message ID.
        text = text.replace(hashlib.sha256(f"message-{random_id}".encode()).hexdigest()[:32], "<hash>")
    sample = json.loads(text)
    tables = [*sample.pop("items").items(), *sample.pop("sqlRows", {}).items()]
    rows = [_masked({table: row}) for table, rows in tables for row in rows]
    return _masked(sample), *sorted(rows)


def _decompressed(copy: re.Match[str]) -> str:
    return json.dumps({"compressed": zlib.decompress(base64.b64decode(copy[1])).decode()})


def _masked(value: object) -> str:
    return _VARYING.sub(_placeholder, json.dumps(value))


def _placeholder(match: re.Match[str]) -> str:
    """Name the kind of value, and its width if that's part of the format, as precision and padding are."""
    width = len(match[0]) if match.lastgroup in {"time", "milliseconds"} else ""
    return f"<{match.lastgroup}{width}>"

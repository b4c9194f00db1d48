"""A payload of the largest size that a pipeline accepts by default: its memory, and its CPU time beside boto3."""

from __future__ import annotations

import hashlib
import os
import resource
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final

import boto3

from benchmarks import child
from benchmarks.figure import BenchmarkError, Figure
from benchmarks.page_rows import Row, Section, Topic, Unit
from benchmarks.pipeline import VISIBILITY_SECONDS, Pipeline, event, handle
from claim_check.aws.session import shared
from claim_check.limits import DEFAULT_MAX_PAYLOAD_BYTES, MIB

if TYPE_CHECKING:
    from benchmarks.stand import Stand

SMALL_BYTES: Final = 1 * MIB
LARGE_BYTES: Final = DEFAULT_MAX_PAYLOAD_BYTES
PUBLISH_LIMIT_MIB: Final = 4.0
READ_LIMIT_MIB: Final = 128.0
"""Twice what a consumer with default settings reads ahead: its threads keep some of the memory that they free."""

_NAME: Final = "memory"
_SIZE: Final = f"{LARGE_BYTES // MIB} MiB"


def measure(stand: Stand) -> Iterator[Figure]:
    """Each side publishes and reads a small file and then the large one, each step in a process of its own."""
    environment = stand.environment_with_s3()
    files = {stand.folder / "small": SMALL_BYTES, stand.folder / "large": LARGE_BYTES}
    for path, size in files.items():
        write(path, size)
    cpu: dict[str, float] = {}
    added: dict[str, float] = {}
    for step in ("publish", "upload", "consume", "download"):
        stand.say(f"{step} {_SIZE}")
        cpu[step], added[step] = child.run(f"{__name__}:{step}", environment=environment, files=list(map(str, files)))
    for path in files:
        path.unlink()

    how = "peak resident memory of a new process, less its peak after 1 MiB; default settings, a real S3 server, TLS"
    for verb, step, limit in (("publishing", "publish", PUBLISH_LIMIT_MIB), ("streaming", "consume", READ_LIMIT_MIB)):
        yield Figure.at_most(f"memory added by {verb} {_SIZE}", round(added[step], 1), limit, unit="MiB", how=how)
    how = (
        "Both sides upload the file in parts and download it in ranges, over TLS to a real S3 server, and compute its "
        "SHA-256 in each direction. The boto3 side uses `upload_file` and `download_fileobj`. Publishing takes "
        f"{cpu['publish']:.1f} s of CPU time (boto3: {cpu['upload']:.1f} s), and reading takes {cpu['consume']:.1f} s "
        f"(boto3: {cpu['download']:.1f} s). Compared with a 1 MiB file, peak memory grows by {added['publish']:.0f} "
        f"MiB when publishing (boto3: {added['upload']:.0f} MiB) and by {added['consume']:.0f} MiB when reading "
        f"(boto3: {added['download']:.0f} MiB)."
    )
    topic = Topic(Section.LARGE_PAYLOADS, f"Transferring a {_SIZE} file vs. boto3", "boto3")
    ours = cpu["publish"] + cpu["consume"]
    row = Row("CPU time to publish, read, and verify", Unit.SECONDS, ours, cpu["upload"] + cpu["download"])
    name = f"CPU time to publish and verify a file of {_SIZE} : boto3"
    yield Figure.noted(name, round(row.ratio, 2), unit="x", how=how).on_page(topic, row)


def publish(files: list[str]) -> list[float]:
    """The `_costs` of publishing."""
    producer = Pipeline.make(shared(), _NAME).producer()
    return _costs(*(partial(producer.publish, event(path, path.name)) for path in map(Path, files)))


def consume(files: list[str]) -> list[float]:
    """The `_costs` of handling what was published."""
    pipeline = Pipeline.find(shared(), _NAME)
    consumer = pipeline.consumer(visibility_seconds=VISIBILITY_SECONDS)
    records = sorted(pipeline.receive(len(files)), key=lambda record: '"large"' in record["body"])
    return _costs(*(partial(handle, consumer, [record]) for record in records))


def upload(files: list[str]) -> list[float]:
    """The `_costs` of boto3 with the same guarantees: the SHA-256 of the whole is known, and S3 verifies each part."""
    s3 = boto3.Session().client("s3")

    def hash_and_upload(path: Path) -> None:
        with path.open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").hexdigest()
        extra = {"ChecksumAlgorithm": "SHA256", "Metadata": {"sha256": digest}}
        s3.upload_file(str(path), f"bench-{_NAME}", path.name, ExtraArgs=extra)

    return _costs(*(partial(hash_and_upload, Path(name)) for name in files))


def download(files: list[str]) -> list[float]:
    """The `_costs` of boto3 for reading and verifying what it uploaded."""
    s3 = boto3.Session().client("s3")

    def download_and_verify(key: str) -> None:
        digest = hashlib.sha256()
        in_order: Any = SimpleNamespace(write=digest.update)  # boto3 orders the ranges for a file that cannot seek
        s3.download_fileobj(f"bench-{_NAME}", key, in_order)
        if digest.hexdigest() != s3.head_object(Bucket=f"bench-{_NAME}", Key=key)["Metadata"]["sha256"]:
            raise BenchmarkError("what was downloaded is not what was uploaded")

    return _costs(*(partial(download_and_verify, Path(name).name) for name in files))


def _costs(small: Callable[[], object], large: Callable[[], object]) -> list[float]:
    """CPU seconds of the second call, and the MiB that it adds to the peak of the first."""
    small()
    before = peak_bytes()
    began = time.process_time()
    large()
    return [time.process_time() - began, (peak_bytes() - before) / MIB]


def peak_bytes() -> int:
    """Peak of this process's resident memory.

    On Linux from its own memory map: what getrusage tells of a child begins at its parent's peak, and could hide a
    growth below it.
    """
    status = Path("/proc/self/status")
    if status.exists():
        for line in status.read_text(encoding="ascii", errors="replace").splitlines():
            if line.startswith("VmHWM:"):
                return int(line.split()[1]) * 1024
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return peak if sys.platform == "darwin" else peak * 1024


def write(path: Path, size: int) -> None:
    """A file of random blocks, too long for anything but its hash to repeat."""
    block = os.urandom(MIB)
    with path.open("wb") as file:
        for _ in range(size // MIB):
            file.write(block)

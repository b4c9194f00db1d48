"""Measures memory and CPU time for the largest payload that a default pipeline accepts, compared with boto3.

Both sides upload the file in parts and download it in ranges, over TLS to a real S3 server, and compute its SHA-256 in
each direction. The boto3 side uses `upload_file` and `download_fileobj`.
"""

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
from benchmarks.figure import BenchmarkError, Figure, Tally
from benchmarks.page_rows import Row, Section, Topic, Unit
from benchmarks.pipeline import VISIBILITY_SECONDS, Pipeline, event, handle
from claim_check.aws.session import shared
from claim_check.spec.limits import DEFAULT_MAX_PAYLOAD_BYTES, MIB

if TYPE_CHECKING:
    from benchmarks.stand import Stand

SMALL_BYTES: Final = 1 * MIB
LARGE_BYTES: Final = DEFAULT_MAX_PAYLOAD_BYTES
PUBLISH_LIMIT_MIB: Final = 4.0
READ_LIMIT_MIB: Final = 128.0
"""Twice a default consumer's read-ahead budget, because its threads hold on to some of the memory that they free."""

FILES: Final = Topic(Section.LARGE_PAYLOADS, "Files vs. boto3", "boto3")
FILES_HOW: Final = "CPU time. Both sides connect over TLS, and verify the file's checksum."

_NAME: Final = "memory"
_SIZE: Final = f"{LARGE_BYTES // MIB} MiB"


def measure(stand: Stand) -> Iterator[Figure]:
    """Measure the CPU time and memory of uploading and downloading a large file, with this library and with boto3.

    The file has the largest size that a default pipeline accepts. Each of the four measurements runs in a new process,
    which first transfers a 1 MiB file to set the memory baseline.
    """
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
        yield Figure.at_most(f"memory added by {verb} {_SIZE}", round(added[step], 1), limit, unit=Tally.MIB, how=how)
    row = Row(
        f"Publishing and reading {_SIZE}",
        Unit.SECONDS,
        cpu["publish"] + cpu["consume"],
        cpu["upload"] + cpu["download"],
    )
    yield Figure.comparing(row, FILES, how=FILES_HOW)


def publish(files: list[str]) -> list[float]:
    """Publish a small file and then a large one. Return the large file's CPU seconds and added peak memory in MiB."""
    producer = Pipeline.make(shared(), _NAME).producer()
    return _costs(*(partial(producer.publish, event(path, path.name)) for path in map(Path, files)))


def consume(files: list[str]) -> list[float]:
    """Consume a small payload and then a large one. Return the large one's CPU seconds and added peak memory in MiB."""
    pipeline = Pipeline.find(shared(), _NAME)
    consumer = pipeline.consumer(visibility_seconds=VISIBILITY_SECONDS)
    records = sorted(pipeline.receive(len(files)), key=lambda record: '"large"' in record["body"])
    return _costs(*(partial(handle, consumer, [record]) for record in records))


def upload(files: list[str]) -> list[float]:
    """Upload a small and a large file with boto3. Return the large file's CPU seconds and added peak memory in MiB.

    To do the same work as this library, the function hashes each whole file and each uploaded part.
    """
    s3 = boto3.Session().client("s3")

    def hash_and_upload(path: Path) -> None:
        with path.open("rb") as file:
            digest = hashlib.file_digest(file, "sha256").hexdigest()
        extra = {"ChecksumAlgorithm": "SHA256", "Metadata": {"sha256": digest}}
        s3.upload_file(str(path), f"bench-{_NAME}", path.name, ExtraArgs=extra)

    return _costs(*(partial(hash_and_upload, Path(name)) for name in files))


def download(files: list[str]) -> list[float]:
    """Download a small and a large file with boto3. Return the large file's CPU seconds and added peak memory in MiB.

    Each download is verified against its SHA-256.
    """
    s3 = boto3.Session().client("s3")

    def download_and_verify(key: str) -> None:
        digest = hashlib.sha256()
        in_order: Any = SimpleNamespace(write=digest.update)  # boto3 writes the ranges in order if the file can't seek
        s3.download_fileobj(f"bench-{_NAME}", key, in_order)
        if digest.hexdigest() != s3.head_object(Bucket=f"bench-{_NAME}", Key=key)["Metadata"]["sha256"]:
            raise BenchmarkError("what was downloaded is not what was uploaded")

    return _costs(*(partial(download_and_verify, Path(name).name) for name in files))


def _costs(small: Callable[[], object], large: Callable[[], object]) -> list[float]:
    """Call ``small`` and then ``large``. Return the second call's CPU seconds, and the MiB it adds to peak memory."""
    small()
    before = peak_bytes()
    began = time.process_time()
    large()
    return [time.process_time() - began, (peak_bytes() - before) / MIB]


def peak_bytes() -> int:
    """Return this process's peak resident memory, in bytes.

    On Linux, it's read from ``/proc``. A child's ``getrusage`` value starts at its parent's peak, which can hide
    growth.
    """
    status = Path("/proc/self/status")
    if status.exists():
        for line in status.read_text(encoding="ascii", errors="replace").splitlines():
            if line.startswith("VmHWM:"):
                return int(line.split()[1]) * 1024
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return peak if sys.platform == "darwin" else peak * 1024


def write(path: Path, size: int) -> None:
    """Write a file that repeats one random 1 MiB block."""
    block = os.urandom(MIB)
    with path.open("wb") as file:
        for _ in range(size // MIB):
            file.write(block)

"""An interrupted S3 download resumes at its offset, in the same version, and is verified as a whole."""

import gzip
import hashlib
import random
import threading
from contextlib import nullcontext
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import boto3
import pytest

from claim_check import ChecksumMismatch, PayloadStore, Unavailable
from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import make_client
from claim_check.payloads import ranges
from claim_check.payloads.decompression import payload_body
from claim_check.payloads.download import Download
from claim_check.payloads.parsing import read_bytes
from claim_check.payloads.payload import Payload
from claim_check.payloads.resuming import MAX_RESUMES
from claim_check.payloads.room import Room
from claim_check.spec.limits import KIB, MIB
from claim_check.testing import InMemoryObjects
from tests.support.forks import FORKS_WITH_THREADS, in_child

pytestmark = pytest.mark.partly_slow(keep_every=7)

CONTENT = random.Random(1).randbytes(2 * MIB + 5)


class Bucket(ThreadingHTTPServer):
    """Has one object. A response ends after the next number of bytes in ``cuts``; the last number stays."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Get)
        self.content = CONTENT
        self.etag = '"first"'
        self.metadata = {}
        self.cuts = [None]
        self.ignores_ranges = False
        self.requests = []

    def handle_error(self, *_):
        """Readers close connections early."""


class Get(BaseHTTPRequestHandler):
    """Closes the connection after each response."""

    def do_GET(self):
        """Respond as S3 does, up to the cut."""
        bucket = self.server
        bucket.requests.append(self)
        status, content = 200, bucket.content
        if self.headers["If-Match"] not in {None, bucket.etag}:
            status, content = 412, b"<Error><Code>PreconditionFailed</Code></Error>"
        elif self.headers["Range"] and not bucket.ignores_ranges:
            first, last = map(int, self.headers["Range"].removeprefix("bytes=").split("-"))
            status, content = 206, content[first : last + 1]
        cut = bucket.cuts.pop(0) if len(bucket.cuts) > 1 else bucket.cuts[0]
        self.send_response(status)
        for name, value in ({"Content-Length": len(content), "ETag": bucket.etag} | bucket.metadata).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content[:cut])

    def log_message(self, *_):
        """Stay quiet."""


@pytest.fixture
def bucket():
    with Bucket() as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def objects(bucket, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{bucket.server_port}")
    session = boto3.Session(aws_access_key_id="test", aws_secret_access_key="test", region_name="eu-west-1")
    return S3ObjectStore(make_client(session, "s3"), read_ahead=ranges.ReadAhead())


@pytest.fixture(params=["one request", "ranges"])
def either_way(request, monkeypatch):
    if request.param == "ranges":
        monkeypatch.setattr("claim_check.aws.s3.RANGES_FROM_BYTES", MIB)
        monkeypatch.setattr(ranges, "RANGE_BYTES", MIB // 2)


def opened(objects, content=CONTENT):
    claim = PayloadStore("bucket", objects=InMemoryObjects()).put(content)
    return PayloadStore("bucket", objects=objects).open(claim)


@pytest.mark.usefixtures("either_way")
@pytest.mark.parametrize("cut", [MIB // 4, 100_000])
def test_a_download_that_breaks_repeatedly_is_resumed_to_the_end(bucket, objects, cut):
    bucket.cuts = [cut]
    with opened(objects) as stream:
        assert stream.read() == CONTENT
        assert stream.verified


@pytest.mark.parametrize(
    "memory_mib, length, requests",
    [
        ("1024", 12 * MIB, 2),
        ("1024", 12 * MIB - 1, 1),
        ("1023", 64 * MIB, 1),
        ("", 64 * MIB - 1, 1),
        ("", 64 * MIB, 8),
    ],
)
def test_only_workers_and_larger_functions_read_in_ranges(  # noqa: PLR0917 - three are fixtures
    bucket, objects, monkeypatch, memory_mib, length, requests
):
    monkeypatch.setenv("AWS_LAMBDA_FUNCTION_MEMORY_SIZE", memory_mib)
    bucket.content = bytes(length)
    with opened(objects, bucket.content) as stream:
        assert stream.read() == bucket.content
    assert len(bucket.requests) == requests


@pytest.mark.parametrize(
    "memory_mib, length, requests",
    [("1769", 64 * MIB - 1, 1), ("1024", 64 * MIB, 8), ("", 64 * MIB, 8), ("1023", 64 * MIB, 1)],
)
def test_a_senders_file_keeps_its_one_request_longer_because_the_handler_may_move_it_first(  # noqa: PLR0917 - as above
    bucket, objects, monkeypatch, memory_mib, length, requests
):
    monkeypatch.setenv("AWS_LAMBDA_FUNCTION_MEMORY_SIZE", memory_mib)
    bucket.content = bytes(length)
    body = objects.open(bucket="bucket", key="acme/march.csv").body
    while body.read(MIB):
        pass
    assert len(bucket.requests) == requests


@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_small_functions_one_long_request_is_resumed_and_verified(bucket, objects, monkeypatch, is_damaged):
    monkeypatch.setenv("AWS_LAMBDA_FUNCTION_MEMORY_SIZE", "512")
    content = CONTENT * 32
    bucket.content = content[: 30 * MIB] + b"?" + content[30 * MIB + 1 :] if is_damaged else content
    bucket.cuts = [20 * MIB, 0, 20 * MIB, 0, 0, 20 * MIB, None]
    with pytest.raises(ChecksumMismatch) if is_damaged else nullcontext(), opened(objects, content) as stream:
        assert stream.read() == content
    starts = [int(request.headers["Range"].removeprefix("bytes=").split("-")[0]) for request in bucket.requests[1:]]
    assert starts == [20 * MIB] * 2 + [40 * MIB] * 3 + [60 * MIB]


def test_reads_are_large_again_once_the_new_connection_has_lasted(bucket, objects):
    bucket.content = bytes(11 * MIB)
    bucket.cuts = [MIB, None]
    body = objects.open(bucket="bucket", key="key").body
    sizes = [len(piece) for piece in iter(lambda: body.read(MIB), b"")]
    assert sizes == [MIB, *[16 * KIB] * 512, MIB, MIB]


def test_resuming_requests_only_the_remaining_bytes_of_the_same_version(bucket, objects):
    bucket.cuts = [MIB, None]
    body = objects.open(bucket="bucket", key="key", version_id="v7").body
    assert b"".join(iter(lambda: body.read(64 * KIB), b"")) == CONTENT
    body.close()
    _, rest = bucket.requests
    assert (rest.headers["Range"], rest.headers["If-Match"]) == (f"bytes={MIB}-{len(CONTENT) - 1}", '"first"')
    assert rest.path.endswith("?versionId=v7")


def test_a_compressed_payload_can_be_resumed(bucket, objects):
    text = CONTENT[:MIB].hex().encode()
    bucket.content = gzip.compress(text, 1)
    bucket.metadata = {"x-amz-meta-compression": "gzip", "x-amz-meta-uncompressed-length": len(text)}
    bucket.cuts = [300_000]
    with opened(objects, text) as stream:
        assert stream.read() == text


def test_resuming_gives_up_after_too_many_requests_without_progress(bucket, objects):
    bucket.cuts = [MIB, 0]
    with pytest.raises(Unavailable), opened(objects):
        pass
    assert len(bucket.requests) == 1 + MAX_RESUMES


def test_a_download_resets_its_retry_count_whenever_more_bytes_arrive(bucket, objects):
    bucket.cuts = [*[MIB // 2, *[0] * (MAX_RESUMES - 1)] * 3, None]
    with opened(objects) as stream:
        assert stream.read() == CONTENT


@pytest.mark.parametrize(
    "change, error",
    [
        ({"etag": '"second"', "content": CONTENT[::-1]}, Unavailable),
        ({"ignores_ranges": True}, Unavailable),
        ({"content": CONTENT[:-1] + b"x"}, ChecksumMismatch),
    ],
    ids=["replaced", "range ignored", "damaged"],
)
def test_resuming_fails_if_the_object_has_changed(bucket, objects, change, error):
    bucket.cuts = [MIB, None]
    with pytest.raises(error), opened(objects):
        vars(bucket).update(change)


def test_an_object_without_a_version_or_etag_is_not_resumed(bucket, objects):
    bucket.etag = ""
    bucket.cuts = [MIB, None]
    with pytest.raises(Unavailable), opened(objects):
        pass
    assert len(bucket.requests) == 1


class BusyRoom(Room):
    """Makes every reservation wait."""

    def hold(self, need, *, before_waiting):  # noqa: ARG002 - any amount
        """Announce a wait, which ends at once."""
        before_waiting()


def read_after_waiting(objects, content=CONTENT):
    def fetch():
        return payload_body(objects.open(bucket="bucket", key="key"), len(content))

    download = Download(fetch(), length=len(content), sha256=hashlib.sha256(content).hexdigest(), fetch_again=fetch)
    assert read_bytes(Payload(download, room=BusyRoom())) == content


def test_waiting_for_memory_needs_no_second_request(bucket, objects):
    read_after_waiting(objects)
    assert len(bucket.requests) == 1


@pytest.mark.parametrize("etag, requests", [('"first"', 1), ("", 2)])
def test_a_compressed_payload_keeps_its_connection_while_waiting_if_it_can_resume(bucket, objects, etag, requests):
    content = bytes(2 * MIB)
    bucket.etag = etag
    bucket.content = gzip.compress(content, 1)
    bucket.metadata = {"x-amz-meta-compression": "gzip", "x-amz-meta-uncompressed-length": len(content)}
    read_after_waiting(objects, content)
    assert len(bucket.requests) == requests


@pytest.mark.parametrize("etag", ['"first"', ""], ids=["resumed", "restarted"])
def test_a_payload_is_read_even_if_s3_closes_its_connection_while_it_is_waiting(bucket, objects, etag):
    bucket.etag = etag
    bucket.cuts = [100_000, None]
    read_after_waiting(objects)
    assert ["Range" in request.headers for request in bucket.requests] == [False, bool(etag)]


def test_a_large_payload_gives_up_its_connection_while_waiting(bucket, objects, monkeypatch):
    monkeypatch.setattr("claim_check.payloads.download._MAX_IDLE_BYTES", len(CONTENT) - 1)
    read_after_waiting(objects)
    assert len(bucket.requests) == 2


def test_a_closed_stream_makes_no_request(bucket, objects):
    body = objects.open(bucket="bucket", key="key").body
    body.close()
    with pytest.raises(Unavailable, match="closed"):
        body.read(1)
    assert len(bucket.requests) == 1


@FORKS_WITH_THREADS
@pytest.mark.usefixtures("either_way")
def test_a_forked_process_can_continue_reading_without_affecting_its_parent(objects):
    with opened(objects) as stream:
        start = stream.read(10)
        assert in_child(lambda: hashlib.sha256(start + stream.read()).digest()) == hashlib.sha256(CONTENT).digest()
        assert start + stream.read() == CONTENT

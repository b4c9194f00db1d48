"""The contract that every `ObjectStore` must meet."""

import hashlib
import io
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import IO

import pytest

from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import Clients
from claim_check.errors import MissingPayload, PublishError
from claim_check.payloads import source as payload_source
from claim_check.payloads.objects import ObjectExists, ObjectStore, UploadedPart, UploadGone
from claim_check.payloads.source import Section
from claim_check.payloads.writer import PayloadWriter
from claim_check.runtime import Retry
from claim_check.spec.limits import MIB
from claim_check.testing.clock import ManualClock
from claim_check.testing.objects import InMemoryObjects

METADATA = {"tenant-id": "t-1", "event-id": "e%201", "sha256": "0" * 64}
PARTS = (b"first part, " * 500_000, b"last part")


@dataclass
class Case:
    """The store under test, its bucket, and a way to delete objects directly."""

    store: ObjectStore
    bucket: str
    delete: Callable[[str], object]

    def put(
        self, key: str, content: bytes, body: bytes | IO[bytes] | None = None, sha256: str | None = None
    ) -> str | None:
        """Write an object. The default arguments are valid."""
        return self.store.put_if_absent(
            bucket=self.bucket,
            key=key,
            body=content if body is None else body,
            content_length=len(content),
            sha256=sha256 or hashlib.sha256(content).hexdigest(),
            content_type="text/csv",
            metadata=METADATA,
        )

    def start(self, key: str) -> str:
        return self.store.start_upload(bucket=self.bucket, key=key, content_type="text/csv", metadata=METADATA)

    def part(self, key: str, upload_id: str, number: int, content: bytes, sha256: str | None = None) -> UploadedPart:
        """Upload a part. The default arguments are valid."""
        return self.store.upload_part(
            bucket=self.bucket,
            key=key,
            upload_id=upload_id,
            number=number,
            body=io.BytesIO(content),
            content_length=len(content),
            sha256=sha256 or hashlib.sha256(content).hexdigest(),
        )

    def complete(
        self, key: str, upload_id: str, parts: list[UploadedPart], length: int = len(PARTS[0] + PARTS[1])
    ) -> str | None:
        return self.store.complete_upload_if_absent(
            bucket=self.bucket, key=key, upload_id=upload_id, parts=parts, content_length=length
        )

    def upload(self, key: str, contents: tuple[bytes, ...] = ()) -> str | None:
        """Run a complete multipart upload."""
        upload_id, contents = self.start(key), contents or PARTS
        parts = [self.part(key, upload_id, number, content) for number, content in enumerate(contents, 1)]
        return self.complete(key, upload_id, parts, sum(map(len, contents)))

    def abort(self, key: str, upload_id: str) -> None:
        self.store.abort_upload(bucket=self.bucket, key=key, upload_id=upload_id)

    def read(self, key: str, version_id: str | None = None) -> bytes:
        body = self.store.open(bucket=self.bucket, key=key, version_id=version_id).body
        content = b"".join(iter(lambda: body.read(7), b""))
        body.close()
        return content


@pytest.fixture(params=["fake", pytest.param("s3", marks=pytest.mark.integration)])
def kind(request: pytest.FixtureRequest) -> str:
    return str(request.param)


def case_of(kind: str, request: pytest.FixtureRequest, *, versioned: bool) -> Case:
    bucket = f"contract-{uuid.uuid4()}"
    if kind == "fake":
        fake = InMemoryObjects(ManualClock(), versioned=versioned)
        return Case(fake, bucket, lambda key: fake.delete(bucket, key))
    clients: Clients = request.getfixturevalue("clients")
    clients.s3.create_bucket(Bucket=bucket)
    if versioned:
        clients.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    return Case(S3ObjectStore(clients.s3), bucket, lambda key: clients.s3.delete_object(Bucket=bucket, Key=key))


@pytest.fixture
def case(kind: str, request: pytest.FixtureRequest) -> Case:
    return case_of(kind, request, versioned=False)


@pytest.fixture
def versioned(kind: str, request: pytest.FixtureRequest) -> Case:
    return case_of(kind, request, versioned=True)


@pytest.mark.parametrize("content", [b"", b"x", b"a,b\n" * 5000])
def test_head_and_open_return_the_content_and_metadata_that_were_put(case: Case, content: bytes) -> None:
    assert case.put("payloads/k", content) is None
    for info in (
        case.store.head(bucket=case.bucket, key="payloads/k"),
        case.store.open(bucket=case.bucket, key="payloads/k", version_id=None).info,
    ):
        assert info is not None
        assert (info.content_length, info.content_type) == (len(content), "text/csv")
        assert info.metadata == METADATA
        assert info.version_id is None
        assert info.last_modified is not None
        assert info.last_modified.utcoffset() is not None
    assert case.read("payloads/k") == content


def test_head_returns_the_objects_sha256(case: Case) -> None:
    case.put("k", b"abc")
    info = case.store.head(bucket=case.bucket, key="k")
    assert info is not None
    assert info.sha256 == hashlib.sha256(b"abc").hexdigest()


def test_a_second_put_is_rejected_and_changes_nothing(case: Case) -> None:
    case.put("k", b"first")
    with pytest.raises(ObjectExists):
        case.put("k", b"second")
    assert case.read("k") == b"first"


def test_only_one_of_several_concurrent_puts_succeeds(case: Case) -> None:
    def attempt(content: bytes) -> bool:
        try:
            case.put("k", content)
        except ObjectExists:
            return False
        return True

    contents = [f"writer {number}".encode() for number in range(8)]
    with ThreadPoolExecutor(8) as pool:
        won = list(pool.map(attempt, contents))
    assert won.count(True) == 1
    assert case.read("k") == contents[won.index(True)]


def test_wrong_sha256_writes_nothing(case: Case) -> None:
    with pytest.raises(PublishError):
        case.put("k", b"abc", sha256=hashlib.sha256(b"abd").hexdigest())
    assert case.store.head(bucket=case.bucket, key="k") is None


def test_a_section_of_a_file_can_be_uploaded(case: Case) -> None:
    content = bytes(range(256)) * 1000
    section = Section(io.BytesIO(b"before" + content + b"after"), 6, len(content))
    case.put("k", content, body=section)  # type: ignore[arg-type]  # `IO` is nominal
    assert case.read("k") == content


def test_head_returns_none_and_open_raises_for_a_missing_object(case: Case) -> None:
    assert case.store.head(bucket=case.bucket, key="k") is None
    with pytest.raises(MissingPayload):
        case.store.open(bucket=case.bucket, key="k", version_id=None)


def test_an_old_version_stays_readable_after_a_delete_and_a_new_put(versioned: Case) -> None:
    first = versioned.put("k", b"first")
    assert first
    versioned.delete("k")
    assert versioned.store.head(bucket=versioned.bucket, key="k") is None
    with pytest.raises(MissingPayload):
        versioned.read("k")
    assert versioned.read("k", first) == b"first"
    found = versioned.store.head(bucket=versioned.bucket, key="k", version_id=first)
    assert found is not None
    assert (found.content_length, found.version_id) == (5, first)
    second = versioned.put("k", b"second")
    assert second not in {None, first}
    assert versioned.read("k") == b"second"
    assert versioned.read("k", first) == b"first"


# --- In parts ---------------------------------------------------------------------------------------------------------


def test_a_multipart_upload_becomes_visible_only_when_completed(case: Case) -> None:
    upload_id = case.start("k")
    last = case.part("k", upload_id, 2, PARTS[1])
    first = case.part("k", upload_id, 1, PARTS[0])
    assert case.store.head(bucket=case.bucket, key="k") is None
    assert case.complete("k", upload_id, [first, last]) is None
    info = case.store.head(bucket=case.bucket, key="k")
    assert info is not None
    assert (info.content_length, info.content_type, info.metadata) == (sum(map(len, PARTS)), "text/csv", METADATA)
    body = case.store.open(bucket=case.bucket, key="k", version_id=None).body
    assert body.read(10**8) == b"".join(PARTS)
    body.close()


# Regression test for floci-io/floci#3083.
@pytest.mark.parametrize("contents", [PARTS, (b"one part",)])
def test_a_multipart_object_has_no_sha256(case: Case, contents: tuple[bytes, ...]) -> None:
    case.upload("k", contents)
    info = case.store.head(bucket=case.bucket, key="k")
    assert info is not None
    assert info.sha256 is None


def test_a_part_with_a_wrong_sha256_is_rejected(case: Case) -> None:
    upload_id = case.start("k")
    with pytest.raises(PublishError):
        case.part("k", upload_id, 1, b"abc", sha256=hashlib.sha256(b"abd").hexdigest())
    with pytest.raises(PublishError):
        case.complete("k", upload_id, [UploadedPart(number=1, tag='"x"', sha256="0" * 64)])
    assert case.store.head(bucket=case.bucket, key="k") is None


def test_completing_an_upload_does_not_overwrite_an_existing_object(case: Case) -> None:
    upload_id = case.start("k")
    part = case.part("k", upload_id, 1, b"in parts")
    case.put("k", b"first")
    with pytest.raises(ObjectExists):
        case.complete("k", upload_id, [part], len(b"in parts"))
    assert case.read("k") == b"first"
    case.abort("k", upload_id)
    assert case.read("k") == b"first"


def test_a_put_does_not_overwrite_a_completed_upload(case: Case) -> None:
    case.upload("k", (b"in parts",))
    with pytest.raises(ObjectExists):
        case.put("k", b"second")
    assert case.read("k") == b"in parts"


def test_only_one_of_several_concurrent_multipart_uploads_to_the_same_key_succeeds(case: Case) -> None:
    contents = [f"writer {number}".encode() for number in range(4)]
    uploads = [case.start("k") for _ in contents]
    parts = [case.part("k", upload_id, 1, content) for upload_id, content in zip(uploads, contents, strict=True)]

    def attempt(number: int) -> bool:
        try:
            case.complete("k", uploads[number], [parts[number]], len(contents[number]))
        except ObjectExists:
            return False
        return True

    with ThreadPoolExecutor(len(contents)) as pool:
        won = list(pool.map(attempt, range(len(contents))))
    assert won.count(True) == 1
    assert case.read("k") == contents[won.index(True)]


@pytest.mark.parametrize("length", [len(PARTS[0]), len(PARTS[0] + PARTS[1]) + 1])
def test_completing_an_upload_with_the_wrong_length_is_rejected(case: Case, length: int) -> None:
    upload_id = case.start("k")
    parts = [case.part("k", upload_id, number, content) for number, content in enumerate(PARTS, 1)]
    with pytest.raises(PublishError):
        case.complete("k", upload_id, parts, length)
    assert case.store.head(bucket=case.bucket, key="k") is None


def test_a_part_may_be_sent_again(case: Case) -> None:
    upload_id = case.start("k")
    case.part("k", upload_id, 1, b"lost answer")
    part = case.part("k", upload_id, 1, b"last answer")
    case.complete("k", upload_id, [part], len(b"last answer"))
    assert case.read("k") == b"last answer"


def test_an_aborted_upload_is_gone_and_may_be_aborted_again(case: Case) -> None:
    upload_id = case.start("k")
    part = case.part("k", upload_id, 1, b"abc")
    case.abort("k", upload_id)
    case.abort("k", upload_id)
    with pytest.raises(UploadGone):
        case.part("k", upload_id, 1, b"abc")
    with pytest.raises(UploadGone):
        case.complete("k", upload_id, [part], 3)
    assert case.store.head(bucket=case.bucket, key="k") is None


def test_an_abort_after_the_completion_leaves_the_object(case: Case) -> None:
    upload_id = case.start("k")
    case.complete("k", upload_id, [case.part("k", upload_id, 1, b"abc")], 3)
    case.abort("k", upload_id)
    assert case.read("k") == b"abc"


def test_a_completed_upload_has_a_version(versioned: Case) -> None:
    first = versioned.upload("k", (b"in parts",))
    assert first
    assert versioned.read("k", first) == b"in parts"


def test_parts_of_one_file_can_be_uploaded_in_parallel(case: Case) -> None:
    """The requests are real, and take turns reading one open file."""
    content = bytes(range(256)) * 80_000
    store = PayloadWriter(
        case.store,
        bucket=case.bucket,
        before_send_seconds=3600,
        runtime=ManualClock().runtime(),
        retry=Retry(attempts=1),
        multipart_threshold=1,
        part_bytes=5 * MIB,
    )
    with payload_source.opened(content, max_bytes=len(content), part_size=store.part_size) as source:
        assert len(source.parts) == 4
        claim = store.put(
            source, tenant_id="t", event_type="e", idempotency_key="k", message_id="m", content_type="text/csv"
        )
    body = case.store.open(bucket=claim.bucket, key=claim.key, version_id=claim.version_id).body
    assert body.read(10**8) == content
    body.close()


# Regression test for boto/botocore#1245.
def test_reading_zero_bytes_or_past_the_end_returns_empty_bytes(case: Case) -> None:
    case.put("k", b"abc")
    body = case.store.open(bucket=case.bucket, key="k", version_id=None).body
    assert [body.read(0), body.read(2), body.read(0), body.read(100), body.read(1), body.read(1)] == [
        b"",
        b"ab",
        b"",
        b"c",
        b"",
        b"",
    ]
    body.close()


@pytest.mark.slow
def test_closing_a_body_early_does_not_break_later_reads(case: Case) -> None:
    case.put("k", bytes(1_000_000))
    for _ in range(3):
        body = case.store.open(bucket=case.bucket, key="k", version_id=None).body
        body.read(1)
        body.close()
    assert len(case.read("k")) == 1_000_000

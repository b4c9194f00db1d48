"""Every `ObjectReader` returns either exactly the requested object, or nothing."""

import uuid
from collections.abc import Callable
from dataclasses import dataclass

import pytest

from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import Clients
from claim_check.errors import MissingPayload
from claim_check.payloads.objects import ObjectReader
from claim_check.testing.clock import ManualClock
from tests.support.fakes.ingest import BUCKET, FakeBucket, etag_of

KEY = "a b/é+%.txt"


@dataclass
class Case:
    """The reader under test, and its bucket.

    Attributes:
        source: The reader.
        bucket: The bucket's name.
        put: Writes the object; returns its version.
        delete: Removes it, or puts a delete marker on it.
    """

    source: ObjectReader
    bucket: str
    put: Callable[[bytes], str | None]
    delete: Callable[[], object]

    def read(self, *, version_id: str | None = None, etag: str | None = None) -> bytes | None:
        """Return the object's content, or None if it doesn't exist."""
        try:
            opened = self.source.open(bucket=self.bucket, key=KEY, version_id=version_id, etag=etag, checksum=True)
        except MissingPayload:
            return None
        content = opened.body.read(opened.info.content_length or 1)
        opened.body.close()
        return content

    def seen(self, *, version_id: str | None = None, etag: str | None = None) -> str | None:
        """Return the object's ETag, or None if it doesn't exist."""
        found = self.source.head(bucket=self.bucket, key=KEY, version_id=version_id, etag=etag)
        return None if found is None else found.etag


@pytest.fixture(
    params=[
        "versioned, fake",
        "unversioned, fake",
        pytest.param("versioned, s3", marks=pytest.mark.integration),
        pytest.param("unversioned, s3", marks=pytest.mark.integration),
    ]
)
def case(request: pytest.FixtureRequest) -> Case:
    """Each implementation in turn, with and without versioning."""
    kind, side = request.param.split(", ")
    return _case(request, side, versioned=kind == "versioned")


@pytest.fixture(params=["fake", pytest.param("s3", marks=pytest.mark.integration)])
def versioned(request: pytest.FixtureRequest) -> Case:
    return _case(request, request.param, versioned=True)


def _case(request: pytest.FixtureRequest, side: str, *, versioned: bool) -> Case:
    if side == "s3":
        clients: Clients = request.getfixturevalue("clients")
        return _real(clients, versioned=versioned)
    fake = FakeBucket(ManualClock(), versioned=versioned)

    def put(content: bytes) -> str | None:
        fake.put(KEY, content)
        return fake.versions[KEY][-1].version_id

    return Case(fake, BUCKET, put, lambda: fake.delete(KEY))


def _real(clients: Clients, *, versioned: bool) -> Case:
    s3, bucket = clients.s3, f"objects-{uuid.uuid4()}"
    s3.create_bucket(Bucket=bucket)
    if versioned:
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})

    def put(content: bytes) -> str | None:
        return s3.put_object(Bucket=bucket, Key=KEY, Body=content, Metadata={"origin": "here"}).get("VersionId")

    return Case(S3ObjectStore(s3), bucket, put, lambda: s3.delete_object(Bucket=bucket, Key=KEY))


def test_a_missing_object_is_not_found(case: Case) -> None:
    assert case.seen() is None
    assert case.read(etag=etag_of(b"one")) is None


def test_head_and_open_return_the_version_etag_size_and_metadata(case: Case) -> None:
    version = case.put(b"one")
    for found in (
        case.source.head(bucket=case.bucket, key=KEY),
        case.source.open(bucket=case.bucket, key=KEY, checksum=True).info,
    ):
        assert found is not None
        assert (found.version_id, found.etag, found.content_length) == (version, etag_of(b"one"), 3)
        assert found.last_modified is not None
        assert found.metadata == {"origin": "here"}


def test_an_object_is_read_only_if_its_etag_still_matches(case: Case) -> None:
    """Otherwise, new content would be processed under an old event's sequencer."""
    case.put(b"one")
    assert case.read(etag=etag_of(b"one")) == b"one"
    assert case.seen(etag=etag_of(b"one")) == etag_of(b"one")
    case.put(b"two")
    assert case.read(etag=etag_of(b"one")) is None
    assert case.seen(etag=etag_of(b"one")) is None


def test_a_deleted_object_is_not_found(case: Case) -> None:
    case.put(b"one")
    case.delete()
    assert case.seen() is None
    assert case.read(etag=etag_of(b"one")) is None
    assert case.read() is None


def test_a_version_can_be_read_after_it_is_overwritten_and_deleted(versioned: Case) -> None:
    version = versioned.put(b"one")
    versioned.put(b"two")
    versioned.delete()
    assert versioned.read(version_id=version) == b"one"
    assert versioned.seen(version_id=version) == etag_of(b"one")


def test_an_unknown_version_is_not_found(versioned: Case) -> None:
    versioned.put(b"one")
    assert versioned.read(version_id="never-was") is None
    assert versioned.seen(version_id="never-was") is None


def test_an_empty_object_can_be_read(case: Case) -> None:
    case.put(b"")
    assert case.read(etag=etag_of(b"")) == b""

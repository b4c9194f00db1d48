"""Large objects are read in ranges: in order, of one version, and no further ahead than memory allows."""

import os
import uuid
from unittest.mock import Mock

import pytest

from claim_check import ChecksumMismatch, PayloadStore, Unavailable
from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import Clients
from claim_check.payloads import ranges

pytestmark = pytest.mark.integration


@pytest.fixture
def s3(clients: Clients) -> Mock:
    return Mock(wraps=clients.s3)


@pytest.fixture
def store(s3: Mock, monkeypatch: pytest.MonkeyPatch) -> PayloadStore:
    """A store that reads ahead by three 1,000-byte ranges, for objects of 4,000 bytes or more."""
    monkeypatch.setattr("claim_check.aws.s3.RANGES_FROM_BYTES", 4000)
    for name, value in (("RANGE_BYTES", 1000), ("PIECE_BYTES", 300)):
        monkeypatch.setattr(ranges, name, value)
    s3.create_bucket(Bucket=(bucket := f"ranges-{uuid.uuid4()}"))
    return PayloadStore(bucket, objects=S3ObjectStore(s3, read_ahead=ranges.ReadAhead(3000)))


@pytest.mark.parametrize("length, requests", [(3999, 1), (4000, 4), (4001, 5), (20_500, 21)])
def test_a_ranged_download_returns_the_objects_exact_bytes(
    store: PayloadStore, s3: Mock, length: int, requests: int
) -> None:
    content = os.urandom(length)
    with store.open(store.put(content)) as stream:
        assert stream.read(7) + stream.read(1500) + stream.read() == content
    assert len(s3.get_object.call_args_list) == requests


def test_a_version_is_read_in_ranges_too(store: PayloadStore, s3: Mock) -> None:
    s3.put_bucket_versioning(Bucket=store.put(b"x").bucket, VersioningConfiguration={"Status": "Enabled"})
    content = os.urandom(4001)
    with store.open(store.put(content)) as stream:
        assert stream.read() == content
    assert [bool(call.kwargs.get("VersionId")) for call in s3.get_object.call_args_list] == [True] * 5


def test_only_one_payload_at_a_time_uses_the_read_ahead_memory(store: PayloadStore, s3: Mock) -> None:
    claim = store.put(bytes(10_000))
    for _ in range(2):
        s3.get_object.reset_mock()
        with store.open(claim) as first:
            first.read(1)
            with store.open(claim):
                pass
            assert len(s3.get_object.call_args_list) <= 3 + 1
        assert len(s3.get_object.call_args_list) == 10 + 1


def test_an_object_replaced_during_the_download_raises_an_error(store: PayloadStore, s3: Mock) -> None:
    claim = store.put(bytes(10_000))
    with pytest.raises(Unavailable, match="replaced"), store.open(claim):
        s3.put_object(Bucket=claim.bucket, Key=claim.key, Body=bytes(9999) + b"x")
    with pytest.raises(ChecksumMismatch), store.open(claim):
        pass
    assert "bytes=9000-9999" in str(s3.get_object.call_args_list), "the failure has released the memory"

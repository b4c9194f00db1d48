"""The contract that every `ObjectListing` must meet."""

import uuid
from collections.abc import Callable
from dataclasses import dataclass

import pytest

from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import Clients
from claim_check.errors import ReadRefused
from claim_check.payloads.objects import ObjectListing
from tests.support.fakes.object_listing import FakeListing

ODD_KEYS = ["payloads/a b", "payloads/a+b", "payloads/a%20b", "payloads/é", "payloads/\U0001f600", "payloads/<&>", "z"]


@dataclass
class Case:
    """The listing under test, and a way to add objects to its bucket."""

    listing: ObjectListing
    bucket: str
    put: Callable[[str], object]

    def keys(self, *, prefix: str = "", start_after: str = "") -> list[str]:
        found = self.listing.pages(bucket=self.bucket, prefix=prefix, start_after=start_after)
        return [one.key for page in found for one in page]


@pytest.fixture(params=["fake", pytest.param("s3", marks=pytest.mark.integration)])
def case(request: pytest.FixtureRequest) -> Case:
    bucket = f"listing-{uuid.uuid4()}"
    if request.param == "fake":
        fake = FakeListing()
        return Case(fake, bucket, lambda key: fake.add(bucket, [key], size=3))
    clients: Clients = request.getfixturevalue("clients")
    clients.s3.create_bucket(Bucket=bucket)
    return Case(
        S3ObjectStore(clients.s3), bucket, lambda key: clients.s3.put_object(Bucket=bucket, Key=key, Body=b"abc")
    )


def test_listing_an_empty_bucket_yields_no_pages(case: Case) -> None:
    assert list(case.listing.pages(bucket=case.bucket)) == []


def test_objects_are_listed_in_utf8_byte_order(case: Case) -> None:
    for key in reversed(ODD_KEYS):
        case.put(key)
    assert case.keys() == sorted(ODD_KEYS, key=str.encode)


def test_a_listed_object_has_its_key_size_etag_and_modification_time(case: Case) -> None:
    case.put("k")
    ((found,),) = case.listing.pages(bucket=case.bucket)
    assert (found.key, found.content_length) == ("k", 3)
    assert found.etag
    assert '"' not in found.etag
    assert found.last_modified.utcoffset() is not None


def test_a_listing_is_filtered_by_prefix(case: Case) -> None:
    for key in ("payloads/tenants/a/1", "payloads/tenants/ab/1", "other"):
        case.put(key)
    assert case.keys(prefix="payloads/tenants/a/") == ["payloads/tenants/a/1"]


@pytest.mark.parametrize("place", range(len(ODD_KEYS)), ids=str)
def test_a_listing_can_start_after_any_key(case: Case, place: int) -> None:
    for key in ODD_KEYS:
        case.put(key)
    ordered = sorted(ODD_KEYS, key=str.encode)
    assert case.keys(start_after=ordered[place]) == ordered[place + 1 :]


def test_a_listing_can_start_after_a_key_that_does_not_exist(case: Case) -> None:
    for key in ("a", "c"):
        case.put(key)
    assert case.keys(start_after="b") == ["c"]


@pytest.mark.integration
def test_listing_a_missing_bucket_raises_read_refused(clients: Clients) -> None:
    with pytest.raises(ReadRefused, match="NoSuchBucket"):
        next(S3ObjectStore(clients.s3).pages(bucket=f"nobody-{uuid.uuid4()}"))


@pytest.mark.integration
def test_remove_permanently_deletes_versions_unless_they_are_under_legal_hold(clients: Clients) -> None:
    bucket, s3 = f"listing-{uuid.uuid4()}", clients.s3
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    versions = {key: s3.put_object(Bucket=bucket, Key=key, Body=b"")["VersionId"] for key in ("held", "k")}
    s3.put_object_legal_hold(Bucket=bucket, Key="held", VersionId=versions["held"], LegalHold={"Status": "ON"})
    assert S3ObjectStore(s3).remove(bucket, versions) == {"held": "AccessDenied"}
    left = s3.list_object_versions(Bucket=bucket)
    assert [one["Key"] for one in left["Versions"]] == ["held"]
    assert "DeleteMarkers" not in left


@pytest.mark.integration
def test_remove_accepts_the_null_version_in_an_unversioned_bucket(clients: Clients) -> None:
    bucket = f"listing-{uuid.uuid4()}"
    clients.s3.create_bucket(Bucket=bucket)
    clients.s3.put_object(Bucket=bucket, Key="k", Body=b"")
    store = S3ObjectStore(clients.s3)
    assert store.remove(bucket, {"k": "null", "gone": "null"}) == {}
    assert list(store.pages(bucket=bucket)) == []


@pytest.mark.integration
@pytest.mark.slow
def test_more_than_a_thousand_objects_come_in_pages(clients: Clients) -> None:
    bucket, keys = f"listing-{uuid.uuid4()}", [f"k/{number:04}" for number in range(1003)]
    clients.s3.create_bucket(Bucket=bucket)
    for key in keys:
        clients.s3.put_object(Bucket=bucket, Key=key, Body=b"")
    found = list(S3ObjectStore(clients.s3).pages(bucket=bucket, prefix="k/"))
    assert [len(page) for page in found] == [1000, 3]
    assert [one.key for page in found for one in page] == keys

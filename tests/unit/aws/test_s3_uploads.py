"""Presigned uploads sign the right headers, according to botocore's own signer, and objects get the right tags."""

import hashlib
import hmac
from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any
from urllib.parse import parse_qs, urlsplit

import boto3
import pytest
from botocore.auth import S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.stub import Stubber

from claim_check.aws.bucket_encryption import BucketEncryption
from claim_check.aws.s3 import S3ObjectStore, signed_headers
from claim_check.aws.session import Clients, config_for, make_client
from claim_check.errors import AccessDenied, InvalidSetting, MissingPayload, Unavailable
from claim_check.payloads.objects import SignedPut

SECRET, REGION = "not a real secret", "eu-west-1"
CONTENT = b"a file"
SHA256 = hashlib.sha256(CONTENT).hexdigest()
PLACE: dict[str, Any] = {"bucket": "payloads-bucket", "key": "payloads/tenants/t-1/x/y/z"}
PINNED = {
    "content-length",
    "content-type",
    "host",
    "if-none-match",
    "x-amz-checksum-sha256",
    "x-amz-meta-tenant-id",
    "x-amz-tagging",
}


@pytest.fixture(autouse=True)
def no_own_aws(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_PROFILE", "AWS_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)


@pytest.fixture(autouse=True)
def unknown_encryption(monkeypatch: pytest.MonkeyPatch) -> None:
    """No request is sent; `test_bucket_encryption.py` covers the headers that depend on the bucket."""
    monkeypatch.setattr(BucketEncryption, "default_of", lambda *_: {})


@cache
def session() -> boto3.Session:
    """One for all clients: it reads the models of the services once."""
    return boto3.Session(aws_access_key_id="AKIDEXAMPLE", aws_secret_access_key=SECRET, region_name=REGION)


def sign(store: S3ObjectStore | None = None) -> SignedPut:
    clients = Clients(session())
    return (store or S3ObjectStore(clients.s3, signer=clients.s3_signing)).sign_put(
        **PLACE,
        content_length=len(CONTENT),
        content_type="application/pdf",
        sha256=SHA256,
        metadata={"tenant-id": "t-1"},
        tags={"state": "unconfirmed"},
        expires_seconds=900,
    )


def accepted(url: str, headers: Mapping[str, str], *, method: str = "PUT", path: str | None = None) -> bool:
    """Whether S3 would find the signature right: recomputed of what is sent, for the headers that the URL names."""
    parts = urlsplit(url)
    query = {name: values[0] for name, values in parse_qs(parts.query).items()}
    auth = S3SigV4QueryAuth(Credentials("AKIDEXAMPLE", SECRET), "s3", REGION)
    unsigned = "&".join(pair for pair in parts.query.split("&") if not pair.startswith("X-Amz-Signature="))
    request = AWSRequest(method, f"{parts.scheme}://{parts.netloc}{path or parts.path}?{unsigned}")
    sent = {"host": parts.netloc, **{name.lower(): value for name, value in headers.items()}}
    for name in query["X-Amz-SignedHeaders"].split(";"):
        request.headers[name] = sent.get(name, "")
    request.context["timestamp"] = query["X-Amz-Date"]
    text = auth.string_to_sign(request, auth.canonical_request(request))
    return hmac.compare_digest(auth.signature(text, request), query["X-Amz-Signature"])


def test_a_presigned_put_signs_every_header_and_moves_none_to_the_query() -> None:
    put = sign()
    assert signed_headers(put.url) == PINNED
    assert set(put.headers) == PINNED - {"host"}
    query = {name.lower() for name in parse_qs(urlsplit(put.url).query)}
    assert not query & PINNED
    assert put.headers["x-amz-tagging"] == "state=unconfirmed"
    assert put.headers["if-none-match"] == "*"


def test_a_presigned_url_uses_the_regional_endpoint() -> None:
    """S3's global one redirects to buckets elsewhere, and an upload does not follow."""
    assert urlsplit(sign().url).netloc == f"payloads-bucket.s3.{REGION}.amazonaws.com"


@pytest.mark.parametrize("region, domain", [("cn-north-1", "amazonaws.com.cn"), ("eusc-de-east-1", "amazonaws.eu")])
def test_a_presigned_url_names_its_bucket_in_the_host_in_every_partition(monkeypatch, region, domain) -> None:
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", f"https://s3.{region}.{domain}")
    client = make_client(session(), "s3", region, signing=True)
    assert urlsplit(sign(S3ObjectStore(client)).url).netloc == f"payloads-bucket.s3.{region}.{domain}"


def test_a_presigned_url_uses_a_custom_endpoint_unchanged(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:4566")
    client = make_client(session(), "s3", signing=True)
    assert urlsplit(sign(S3ObjectStore(client)).url).path == f"/payloads-bucket/{PLACE['key']}"


def test_a_presigned_upload_url_has_a_valid_signature() -> None:
    put = sign()
    assert accepted(put.url, put.headers)


@pytest.mark.partly_slow(keep_every=6)
@pytest.mark.parametrize("name", sorted(PINNED - {"host"}))
@pytest.mark.parametrize("value", ["", "1", "something else"])
def test_changing_or_omitting_a_header_invalidates_the_signature(name: str, value: str) -> None:
    put = sign()
    assert not accepted(put.url, {**put.headers, name: value})


@pytest.mark.parametrize("change", [{"method": "GET"}, {"method": "DELETE"}, {"path": "/payloads/tenants/t-2/x/y/z"}])
def test_changing_the_method_or_key_invalidates_the_signature(change: dict[str, str]) -> None:
    put = sign()
    assert not accepted(put.url, put.headers, **change)


def test_extending_the_expiry_invalidates_the_signature() -> None:
    put = sign()
    assert not accepted(put.url.replace("X-Amz-Expires=900", "X-Amz-Expires=9000"), put.headers)


def test_a_client_that_presigns_with_sigv2_is_rejected() -> None:
    """boto3's default signs by SigV2, which drops If-None-Match."""
    client = session().client("s3", config=Config(signature_version="s3"))
    with pytest.raises(InvalidSetting, match=r"if-none-match.*s3v4"):
        sign(S3ObjectStore(client))


def test_a_known_extra_signed_header_is_passed_on_and_an_unknown_one_is_rejected() -> None:
    client = Clients(session()).s3_signing

    def add(name: str) -> None:
        def before_sign(request: AWSRequest, **_: object) -> None:
            request.headers[name] = "SHA256"

        client.meta.events.register("before-sign.s3.PutObject", before_sign, unique_id=name)

    add("x-amz-sdk-checksum-algorithm")
    put = sign(S3ObjectStore(client))
    assert put.headers["x-amz-sdk-checksum-algorithm"] == "SHA256"
    assert accepted(put.url, put.headers)
    add("x-amz-something-new")
    with pytest.raises(InvalidSetting, match="x-amz-something-new"):
        sign(S3ObjectStore(client))


def test_presigning_without_credentials_raises_unavailable() -> None:
    client = boto3.Session(region_name=REGION).client("s3", config=config_for("s3"))
    client._request_signer._credentials = None  # as on a machine that has none
    with pytest.raises(Unavailable, match="NoCredentialsError"):
        sign(S3ObjectStore(client))


# --- Tags -------------------------------------------------------------------------------------------------------------


@pytest.fixture
def stub() -> Iterator[Stubber]:
    with Stubber(session().client("s3", config=config_for("s3"))) as stubber:
        yield stubber
        stubber.assert_no_pending_responses()


def on(stub: Stubber) -> S3ObjectStore:
    client: Any = stub.client
    return S3ObjectStore(client)


REQUEST = {"Bucket": PLACE["bucket"], "Key": PLACE["key"]}


def test_tags_are_read_and_removed(stub: Stubber) -> None:
    store = on(stub)
    stub.add_response("get_object_tagging", {"TagSet": [{"Key": "state", "Value": "unconfirmed"}]}, REQUEST)
    stub.add_response("delete_object_tagging", {}, REQUEST)
    assert store.tags(**PLACE, version_id=None) == {"state": "unconfirmed"}
    store.replace_tags(**PLACE, version_id=None, tags={})


def test_tags_are_read_and_replaced_on_a_specific_version(stub: Stubber) -> None:
    store = on(stub)
    request = {**REQUEST, "VersionId": "v1"}
    stub.add_response("get_object_tagging", {"TagSet": []}, request)
    stub.add_response("put_object_tagging", {}, {**request, "Tagging": {"TagSet": [{"Key": "a", "Value": "b"}]}})
    assert store.tags(**PLACE, version_id="v1") == {}
    store.replace_tags(**PLACE, version_id="v1", tags={"a": "b"})


@pytest.mark.parametrize(
    "code, status, error",
    [
        ("NoSuchKey", 404, MissingPayload),
        ("NoSuchVersion", 404, MissingPayload),
        ("MethodNotAllowed", 405, MissingPayload),
        ("AccessDenied", 403, AccessDenied),
        ("SlowDown", 503, Unavailable),
        ("InternalError", 500, Unavailable),
    ],
)
@pytest.mark.parametrize("call", ["get_object_tagging", "delete_object_tagging"])
def test_tagging_failures_map_to_the_right_error_without_leaking_the_key(
    stub: Stubber, call: str, code: str, status: int, error: type[Exception]
) -> None:
    store = on(stub)
    stub.add_client_error(call, code, http_status_code=status)
    with pytest.raises(error) as caught:
        store.tags(**PLACE, version_id=None) if call.startswith("get") else store.replace_tags(
            **PLACE, version_id=None, tags={}
        )
    assert PLACE["key"] not in str(caught.value)

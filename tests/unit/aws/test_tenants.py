"""Credentials for one tenant: STS is asked once until they expire, and no other request is signed with them."""

import io
import json
import re
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from typing import Any
from urllib.parse import parse_qs

import boto3
import pytest
import urllib3
from botocore.awsrequest import AWSResponse
from botocore.signers import RequestSigner
from botocore.stub import Stubber

from claim_check.aws.session import Clients
from claim_check.aws.tenants import tenant_objects
from claim_check.errors import AccessDenied, Unavailable
from claim_check.settings import DropLocation, ForeignMessages

pytestmark = pytest.mark.partly_slow(keep_every=7)

ROLE = "arn:aws-cn:iam::111122223333:role/payloads"
ASSUMED = """<AssumeRoleResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleResult><Credentials>
<AccessKeyId>{key}</AccessKeyId><SecretAccessKey>secret</SecretAccessKey><SessionToken>token</SessionToken>
<Expiration>{expiration}</Expiration></Credentials></AssumeRoleResult></AssumeRoleResponse>"""


class Services:
    """A fake STS that names each access key after its session, and a fake S3 that records who requested each object."""

    def __init__(self, *, valid: timedelta = timedelta(hours=1)) -> None:
        session = boto3.Session(aws_access_key_id="own", aws_secret_access_key="secret", region_name="eu-west-1")
        self.clients = Clients(session)
        self.assumed: list[dict[str, str]] = []
        self.read: list[tuple[str, str]] = []
        self._valid = valid
        self.clients.client("sts").meta.events.register("before-send.sts", self._assume)
        self.clients.s3.meta.events.register("before-send.s3", self._get)  # type: ignore[arg-type]  # an answer ends the call
        self.objects_of = tenant_objects(self.clients, role=ROLE, bucket="bucket")

    def open(self, tenant: str) -> None:
        """Open an object that is named after the tenant."""
        self.objects_of(tenant).open(bucket="bucket", key=tenant).body.close()

    def _assume(self, request: Any, **_: object) -> AWSResponse:
        asked = {name: value for name, (value,) in parse_qs(request.body).items()}
        self.assumed.append(asked)
        expiration = (datetime.now(UTC) + self._valid).isoformat()
        return _answer(request, ASSUMED.format(key=asked["RoleSessionName"], expiration=expiration).encode())

    def _get(self, request: Any, **_: object) -> AWSResponse:
        signed = re.search(rb"Credential=([^/]+)/", request.headers["Authorization"])
        assert signed
        self.read.append((request.url.rpartition("/")[2], signed[1].decode()))
        return _answer(request, b"")


def _answer(request: Any, content: bytes) -> AWSResponse:
    raw: Any = urllib3.HTTPResponse(io.BytesIO(content), preload_content=False)
    headers: Any = {"Content-Length": str(len(content))}
    return AWSResponse(request.url, 200, headers, raw)


def test_each_request_is_signed_for_its_tenant() -> None:
    services = Services()
    for tenant in ("t-1", "t-2"):
        services.objects_of(tenant)  # threads that miss the cache together would each get their own credentials
    with ThreadPoolExecutor(8) as pool:
        for _ in range(20):
            pool.submit(services.open, "t-1")
            pool.submit(services.open, "t-2")
            pool.submit(services.clients.s3.get_object, Bucket="bucket", Key="of-the-handler")
    assert len(services.read) == 60
    assert set(services.read) == {("t-1", "tenant-t-1"), ("t-2", "tenant-t-2"), ("of-the-handler", "own")}
    assert len(services.assumed) == 2


def test_credentials_are_renewed_before_they_expire() -> None:
    services = Services(valid=timedelta(minutes=5))
    services.open("t-1")
    services.open("t-1")
    assert len(services.assumed) == 2


@pytest.mark.parametrize("tenant", ["t", "t" * 128])
def test_the_session_name_and_policy_are_valid_for_any_tenant_id(tenant: str) -> None:
    services = Services()
    services.open(tenant)
    (asked,) = services.assumed
    assert re.fullmatch(r"[\w+=,.@-]{2,64}", asked["RoleSessionName"])
    assert len(asked["Policy"]) <= 2048
    (objects, listing, encryption, _) = json.loads(asked["Policy"])["Statement"]
    assert objects["Resource"] == f"arn:aws-cn:s3:::bucket/payloads/tenants/{tenant}/*"
    assert (encryption["Action"], encryption["Resource"]) == ("s3:GetEncryptionConfiguration", "arn:aws-cn:s3:::bucket")
    assert listing["Condition"]["StringLike"] == {"s3:prefix": f"payloads/tenants/{tenant}/*"}


@pytest.mark.parametrize("operation", ["open", "head", "start_upload"])
@pytest.mark.parametrize(
    "code, status, error, text",
    [
        ("AccessDenied", 403, AccessDenied, "sts:AssumeRole"),
        ("RegionDisabledException", 403, AccessDenied, "RegionDisabledException"),
        ("PackedPolicyTooLarge", 400, AccessDenied, "fewer or shorter prefixes"),
        ("Throttling", 400, Unavailable, "Throttling"),
        ("InvalidClientTokenId", 403, AccessDenied, "Fix: check the AWS credentials"),
        ("ExpiredToken", 403, Unavailable, "sign in again"),
        ("RequestExpired", 400, Unavailable, "clock"),
    ],
)
def test_an_sts_failure_is_reported_as_coming_from_sts(operation, code, status, error, text):
    services = Services()
    arguments = {"content_type": "text/plain", "metadata": {}} if operation == "start_upload" else {}
    with Stubber(services.clients.client("sts")) as sts:
        sts.add_client_error("assume_role", code, http_status_code=status)
        with pytest.raises(error, match=f"^STS:? .*{text}"):
            getattr(services.objects_of("t-1"), operation)(bucket="bucket", key="key", **arguments)
    assert services.read == []
    services.open("t-1")
    assert services.read == [("t-1", "tenant-t-1")]


@pytest.mark.partly_slow(keep_every=1)
@pytest.mark.parametrize(
    "sources, allowed",
    [
        ({"foreign": ForeignMessages(buckets=("theirs/in/{tenant}/", "shared/"))}, "theirs/in/t-1/*"),
        ({"load_from": [DropLocation("drops", tenant, f"{tenant}/") for tenant in ("t-1", "t-2")]}, "drops/t-1/*"),
    ],
    ids=["another producer", "uploads"],
)
def test_the_session_policy_allows_only_the_tenants_own_prefix_in_another_bucket(
    sources: dict[str, Any], allowed: str
) -> None:
    services = Services()
    services.objects_of = tenant_objects(services.clients, role=ROLE, bucket="bucket", **sources)
    services.open("t-1")
    statements = json.loads(services.assumed[0]["Policy"])["Statement"]
    assert [statement["Resource"] for statement in statements if statement["Action"] == "s3:*"] == [
        "arn:aws-cn:s3:::bucket/payloads/tenants/t-1/*",
        f"arn:aws-cn:s3:::{allowed}",
    ]


def test_many_prefixes_fit_in_the_policy_and_each_applies_only_to_its_own_bucket() -> None:
    services = Services()
    drops = "d" * 63
    folders = [f"incoming/acme/kind-{number:02}/" for number in range(8)]
    load_from = [DropLocation(drops, "acme", prefix, suffix) for prefix in folders for suffix in (".csv", ".xml")]
    load_from.append(DropLocation("other", "acme", "acme/"))
    services.objects_of = tenant_objects(services.clients, role=ROLE, bucket="bucket", load_from=load_from)
    services.open("acme")
    policy = services.assumed[0]["Policy"]
    assert len(policy) <= 2048
    _, _, objects, listing, _, other_listing, _, _ = json.loads(policy)["Statement"]
    assert objects["Resource"] == [f"arn:aws-cn:s3:::{drops}/{folder}*" for folder in folders]
    assert [(one["Resource"], one["Condition"]["StringLike"]["s3:prefix"]) for one in (listing, other_listing)] == [
        (f"arn:aws-cn:s3:::{drops}", [f"{folder}*" for folder in folders]),
        ("arn:aws-cn:s3:::other", "acme/*"),
    ]


@pytest.mark.parametrize(
    "other, keys",
    [
        (DropLocation("drops", "globex", "in/", ".xml"), "in/*.csv"),
        (DropLocation("drops", "globex", "in/globex/", ".xml"), "in/*.csv"),
        (DropLocation("drops", "globex", "", ".xml"), "in/*.csv"),
        (DropLocation("drops", "globex", "out/", ".xml"), "in/*"),
        (DropLocation("other", "globex", "in/", ".xml"), "in/*"),
        (DropLocation("drops", "acme", "in/", ".xml"), "in/*"),
    ],
)
def test_a_tenant_policy_includes_the_key_suffix_only_if_another_tenants_prefix_overlaps(
    other: DropLocation, keys: str
) -> None:
    services = Services()
    load_from = [DropLocation("drops", "acme", "in/", ".csv"), other]
    services.objects_of = tenant_objects(services.clients, role=ROLE, bucket="bucket", load_from=load_from)
    services.open("acme")
    _, _, objects, listing, _, _ = json.loads(services.assumed[0]["Policy"])["Statement"]
    assert objects["Resource"] == f"arn:aws-cn:s3:::drops/{keys}"
    assert listing["Condition"]["StringLike"]["s3:prefix"] == keys


def test_ten_thousand_tenants_keep_their_credentials() -> None:
    services = Services()
    services.open("first")
    for number in range(9999):
        services.objects_of(f"t-{number}")
    services.open("first")
    assert len(services.assumed) == 1


# --- Signatures -------------------------------------------------------------------------------------------------------
# A tenant's request is never sent with the function's own credentials, whatever botocore does.


def ignore_the_credentials(monkeypatch, _):
    get_auth = RequestSigner.get_auth_instance
    monkeypatch.setattr(
        RequestSigner,
        "get_auth_instance",
        lambda self, **options: get_auth(self, **options | {"request_credentials": None}),
    )


def ignore_the_event(_, services):
    services.clients.s3.meta.events.unregister("before-sign.s3", unique_id="claim-check-tenant")


@pytest.mark.partly_slow(keep_every=1)
@pytest.mark.parametrize("change_botocore", [ignore_the_credentials, ignore_the_event])
def test_a_request_that_botocore_signs_with_other_credentials_is_not_sent(monkeypatch, change_botocore):
    services = Services()
    services.open("t-1")
    change_botocore(monkeypatch, services)
    with pytest.raises(AccessDenied, match="did not sign an S3 request with the tenant's credentials"):
        services.open("t-1")
    services.clients.s3.get_object(Bucket="bucket", Key="of-the-handler")
    assert services.read == [("t-1", "tenant-t-1"), ("of-the-handler", "own")]

"""How an ingester classifies responses from DynamoDB and S3, including those that the emulator can't produce."""

import io
from collections.abc import Iterator
from typing import Any

import boto3
import pytest
from botocore.exceptions import ConnectTimeoutError, ReadTimeoutError
from botocore.response import StreamingBody
from botocore.stub import ANY, Stubber

from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import config_for
from claim_check.dynamodb.client import to_dynamodb
from claim_check.dynamodb.writes import TableWrite
from claim_check.errors import AccessDenied, CommitFailed, MissingPayload, ReadRefused, Unavailable
from claim_check.inbox import WriteRefused
from claim_check.ingest.ledger import LedgerRefused, LedgerRow
from claim_check.ingest.table import DynamoDbLedger, ledger_item
from claim_check.payloads.checksums import Checksum

ROW = LedgerRow(bucket="b", key="k", state="PRESENT", revision="r-1")
EFFECT = [TableWrite(action="Put", table="t", key={"pk": "a"}, item={"pk": "a"})]
NONE = {"Code": "None"}
REFUSED = {"Code": "ConditionalCheckFailed", "Item": to_dynamodb(ledger_item(ROW))}
THROTTLED = {"Code": "ThrottlingError"}
CONFLICT = {"Code": "TransactionConflict"}


def _client(service: str) -> Any:
    session: Any = boto3.Session(aws_access_key_id="test", aws_secret_access_key="test", region_name="eu-west-1")
    return session.client(service, config=config_for(service))


@pytest.fixture(scope="module")
def dynamodb() -> Any:
    return _client("dynamodb")


@pytest.fixture(scope="module")
def s3() -> Any:
    return _client("s3")


@pytest.fixture
def tables(dynamodb: Any) -> Iterator[Stubber]:
    with Stubber(dynamodb) as stubber:
        yield stubber
        stubber.assert_no_pending_responses()


@pytest.fixture
def objects(s3: Any) -> Iterator[Stubber]:
    with Stubber(s3) as stubber:
        yield stubber
        stubber.assert_no_pending_responses()


def cancelled(stub: Stubber, *reasons: dict[str, Any]) -> None:
    stub.add_client_error(
        "transact_write_items",
        "TransactionCanceledException",
        http_status_code=400,
        modeled_fields={"CancellationReasons": list(reasons)},
    )


@pytest.mark.parametrize(
    "reasons, reply",
    [
        ([REFUSED, NONE], LedgerRefused(ROW)),
        ([REFUSED, CONFLICT], LedgerRefused(ROW)),
        ([{"Code": "ConditionalCheckFailed"}, NONE], LedgerRefused(None)),
        ([NONE, REFUSED], WriteRefused(0)),
        ([CONFLICT, REFUSED], WriteRefused(0)),
    ],
)
def test_a_canceled_transaction_reports_whether_the_ledger_or_handler_condition_failed(
    dynamodb: Any,
    tables: Stubber,
    reasons: list[dict[str, Any]],
    reply: object,
) -> None:
    cancelled(tables, *reasons)
    assert DynamoDbLedger(dynamodb, "ledger").write(ROW, seen="r-0", writes=EFFECT) == reply


@pytest.mark.parametrize(
    "reasons, error",
    [
        ([CONFLICT, NONE], Unavailable),
        ([NONE, THROTTLED], Unavailable),
        ([NONE, {"Code": "ValidationError"}], CommitFailed),
        ([{"Code": "ItemCollectionSizeLimitExceeded"}, NONE], CommitFailed),
    ],
)
def test_transient_and_permanent_cancellations_raise_different_errors(
    dynamodb: Any,
    tables: Stubber,
    reasons: list[dict[str, Any]],
    error: type[Exception],
) -> None:
    cancelled(tables, *reasons)
    with pytest.raises(error):
        DynamoDbLedger(dynamodb, "ledger").write(ROW, seen=None, writes=EFFECT)


@pytest.mark.parametrize(
    "code, status, error",
    [
        ("ThrottlingException", 400, Unavailable),
        ("TransactionInProgressException", 400, Unavailable),
        ("InternalServerError", 500, Unavailable),
        ("SomethingNew", 503, Unavailable),
        ("ValidationException", 400, CommitFailed),
        ("AccessDeniedException", 400, CommitFailed),
    ],
)
@pytest.mark.parametrize("call", ["put_item", "transact_write_items"])
def test_transient_write_errors_raise_unavailable_and_permanent_ones_raise_commit_failed(  # noqa: PLR0917 - parameters
    dynamodb: Any,
    tables: Stubber,
    call: str,
    code: str,
    status: int,
    error: type[Exception],
) -> None:
    tables.add_client_error(call, code, http_status_code=status)
    with pytest.raises(error):
        DynamoDbLedger(dynamodb, "ledger").write(ROW, seen=None, writes=EFFECT if call != "put_item" else [])


def test_a_repeated_write_uses_the_same_request_token(dynamodb: Any, tables: Stubber) -> None:
    for _ in range(2):
        tables.add_response("transact_write_items", {}, {"TransactItems": ANY, "ClientRequestToken": "r-1"})
        assert DynamoDbLedger(dynamodb, "ledger").write(ROW, seen=None, writes=EFFECT) is None


@pytest.mark.parametrize(
    "code, status, error",
    [
        ("ThrottlingException", 400, Unavailable),
        ("InternalServerError", 500, Unavailable),
        ("AccessDeniedException", 400, ReadRefused),
        ("ResourceNotFoundException", 400, ReadRefused),
    ],
)
def test_the_ledger_translates_dynamodb_errors_into_library_errors(
    dynamodb: Any,
    tables: Stubber,
    code: str,
    status: int,
    error: type[Exception],
) -> None:
    ledger = DynamoDbLedger(dynamodb, "ledger")
    tables.add_client_error("get_item", code, http_status_code=status)
    with pytest.raises(error):
        ledger.read(bucket="b", key="k")
    tables.add_client_error("query", code, http_status_code=status)
    with pytest.raises(error):
        list(ledger.rows(bucket="b", prefix="", start_after=""))
    tables.add_client_error("update_item", code, http_status_code=status)
    with pytest.raises(Unavailable):
        ledger.count_failure("m", receive_count=1, expires_at=1)


class _Dead:
    """A client whose every call ends in the same error."""

    def __init__(self, error: Exception) -> None:
        self._error = error

    def __getattr__(self, _: str) -> Any:
        def call(**_: object) -> None:
            raise self._error

        return call


@pytest.mark.parametrize("kind", [ConnectTimeoutError, ReadTimeoutError])
def test_the_ledger_and_the_object_store_raise_unavailable_when_a_request_times_out(kind: Any) -> None:
    dead: Any = _Dead(kind(endpoint_url="https://x"))
    ledger, source = DynamoDbLedger(dead, "ledger"), S3ObjectStore(dead)
    for call in (
        lambda: ledger.write(ROW, seen=None, writes=[]),
        lambda: ledger.write(ROW, seen=None, writes=EFFECT),
        lambda: ledger.read(bucket="b", key="k"),
        lambda: ledger.count_failure("m", receive_count=1, expires_at=1),
        lambda: source.head(bucket="b", key="k"),
        lambda: source.open(bucket="b", key="k", version_id=None, etag="e"),
    ):
        with pytest.raises(Unavailable):
            call()


# --- Objects --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "code, status",
    [("NoSuchKey", 404), ("NoSuchVersion", 404), ("MethodNotAllowed", 405), ("PreconditionFailed", 412), ("404", 404),
     ("405", 405), ("412", 412), ("InvalidArgument", 400)],
)  # fmt: skip
@pytest.mark.parametrize("call", ["head_object", "get_object"])
def test_a_missing_or_changed_object_is_reported_as_missing(
    s3: Any,
    objects: Stubber,
    call: str,
    code: str,
    status: int,
) -> None:
    objects.add_client_error(call, code, http_status_code=status)
    source = S3ObjectStore(s3)
    if call == "head_object":
        assert source.head(bucket="b", key="k", version_id="v") is None
    else:
        with pytest.raises(MissingPayload):
            source.open(bucket="b", key="k", version_id="v")


@pytest.mark.parametrize(
    "code, status, error, text",
    [
        ("AccessDenied", 403, AccessDenied, "s3:ListBucket"),
        ("403", 403, AccessDenied, "s3:GetObject"),
        ("InvalidObjectState", 403, AccessDenied, "restore it"),
        ("SlowDown", 503, Unavailable, "SlowDown"),
        ("InternalError", 500, Unavailable, "InternalError"),
    ],
)
def test_an_s3_read_error_includes_a_fix(  # noqa: PLR0917 - parameters
    s3: Any,
    objects: Stubber,
    code: str,
    status: int,
    error: type[Exception],
    text: str,
) -> None:
    objects.add_client_error("get_object", code, http_status_code=status)
    with pytest.raises(error, match=text):
        S3ObjectStore(s3).open(bucket="b", key="k", version_id=None, etag="e")


def test_an_object_is_requested_by_version_id_or_else_by_etag(s3: Any, objects: Stubber) -> None:
    """The null version names none for good; a composite checksum is none of the content."""
    body = StreamingBody(io.BytesIO(b"one"), 3)
    answer = {
        "Body": body,
        "ContentLength": 3,
        "ETag": '"e"',
        "VersionId": "null",
        "ChecksumCRC32": "AAAAAA==",
        "ChecksumType": "FULL_OBJECT",
    }
    place = {"Bucket": "b", "Key": "k", "ChecksumMode": "ENABLED"}
    objects.add_response("get_object", answer, {**place, "IfMatch": '"e"'})
    info = S3ObjectStore(s3).open(bucket="b", key="k", etag="e", checksum=True).info
    assert (info.version_id, info.etag, info.content_length) == (None, "e", 3)
    assert info.checksum == Checksum("CRC32", bytes(4))
    objects.add_response("head_object", {"ContentLength": 3, "VersionId": "v"}, {**place, "VersionId": "v"})
    found = S3ObjectStore(s3).head(bucket="b", key="k", version_id="v")
    assert found is not None
    assert (found.version_id, found.etag, found.checksum) == ("v", None, None)

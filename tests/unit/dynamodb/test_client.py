"""How transactions are sent, and how DynamoDB's responses are classified, even those the emulator can't produce."""

import io
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import boto3
import pytest
from botocore.awsrequest import AWSResponse
from botocore.compat import HTTPHeaders
from botocore.exceptions import (
    ConnectTimeoutError,
    EndpointConnectionError,
    NoCredentialsError,
    ParamValidationError,
    ReadTimeoutError,
)
from botocore.stub import ANY, Stubber
from urllib3 import HTTPResponse

from claim_check.aws.session import config_for
from claim_check.dynamodb.client import DynamoDbItems, get_item, get_items, query, to_dynamodb, transact, update
from claim_check.dynamodb.inbox import DynamoDbInbox, inbox_item
from claim_check.dynamodb.writes import TableWrite
from claim_check.errors import ClaimCheckError, CommitFailed, InvalidEnvelope, Unavailable
from claim_check.handler.commit import commit
from claim_check.inbox import Guard, InboxRow, Refused, WriteRefused
from claim_check.inbox.row_filter import RowFilter
from claim_check.ingest.ledger import LedgerRow
from claim_check.ingest.table import DynamoDbLedger
from claim_check.runtime import Deadline
from claim_check.testing.clock import ManualClock
from tests.support.fakes.telemetry import RecordedTelemetry
from tests.support.worker_world import PATIENCE_SECONDS

ROW = InboxRow(
    key="documents#t-1#0", state="IN_PROGRESS", consumer="documents", sqs_message_id="s-1", owner="o-1", lease_until=9.5
)
GUARD = Guard(owner="o-1", state="IN_PROGRESS")
WRITES = [
    TableWrite(action="Put", table="documents", key={"pk": "a"}, item={"pk": "a"}),
    TableWrite(action="Delete", table="documents", key={"pk": "b"}),
]

REFUSED = {"Code": "ConditionalCheckFailed", "Item": to_dynamodb(inbox_item(ROW))}
NONE = {"Code": "None"}
CONFLICT = {"Code": "TransactionConflict"}

PASSING = [
    ("ProvisionedThroughputExceededException", 400),
    ("RequestLimitExceeded", 400),
    ("ThrottlingException", 400),
    ("TransactionConflictException", 400),
    ("TransactionInProgressException", 400),
    ("InternalServerError", 500),
    ("ServiceUnavailable", 503),
    ("SomethingNew", 502),
]
LASTING = [
    ("ValidationException", 400),
    ("AccessDeniedException", 400),
    ("ResourceNotFoundException", 400),
    ("IdempotentParameterMismatchException", 400),
]


@pytest.fixture(scope="module")
def client() -> Any:
    session: Any = boto3.Session(aws_access_key_id="test", aws_secret_access_key="test", region_name="eu-west-1")
    return session.client("dynamodb", config=config_for("dynamodb"))


@pytest.fixture
def stub(client: Any) -> Iterator[Stubber]:
    with Stubber(client) as stubber:
        yield stubber
        stubber.assert_no_pending_responses()


@pytest.fixture
def inbox(client: Any) -> DynamoDbInbox:
    return DynamoDbInbox(client, "inbox")


CALLS: dict[str, Callable[[DynamoDbInbox], object]] = {
    "update_item": lambda inbox: inbox.take(ROW, now=1.0, max_attempts=5),
    "put_item": lambda inbox: inbox.replace(ROW, guard=GUARD),
    "transact_write_items": lambda inbox: inbox.complete(ROW, guard=GUARD, writes=WRITES, token="o-1"),
}


@pytest.mark.parametrize("call", ["update_item", "put_item"])
@pytest.mark.parametrize("present", [ROW, None])
def test_a_failed_condition_returns_refused_with_the_current_row(
    inbox: DynamoDbInbox, stub: Stubber, call: str, present: InboxRow | None
) -> None:
    item = {"Item": to_dynamodb(inbox_item(present))} if present else {}
    stub.add_client_error(call, "ConditionalCheckFailedException", http_status_code=400, modeled_fields=item)
    assert CALLS[call](inbox) == Refused(present)


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize("code, status", PASSING)
def test_a_transient_error_raises_unavailable(
    inbox: DynamoDbInbox, stub: Stubber, call: str, code: str, status: int
) -> None:
    stub.add_client_error(call, code, http_status_code=status)
    with pytest.raises(Unavailable, match=f"{code}, HTTP {status}"):
        CALLS[call](inbox)


@pytest.mark.parametrize("call", ["update_item", "put_item"])
@pytest.mark.parametrize("code, status", LASTING)
def test_a_rejected_inbox_write_is_reported_as_an_outage_or_as_an_invalid_envelope(
    inbox: DynamoDbInbox, stub: Stubber, call: str, code: str, status: int
) -> None:
    """Any other lasting refusal is a misconfiguration of all messages. Only the gate's row is made of the message."""
    stub.add_client_error(call, code, http_status_code=status)
    invalid = call == "update_item" and code == "ValidationException"
    with pytest.raises(InvalidEnvelope if invalid else Unavailable):
        CALLS[call](inbox)


@pytest.mark.parametrize("code, status", LASTING)
def test_a_permanently_rejected_commit_raises_commit_failed(
    inbox: DynamoDbInbox, stub: Stubber, code: str, status: int
) -> None:
    stub.add_client_error("transact_write_items", code, http_status_code=status)
    with pytest.raises(CommitFailed, match=code):
        CALLS["transact_write_items"](inbox)


@pytest.mark.parametrize(
    "call, make, named",
    [
        ("update_item", CALLS["update_item"], "dynamodb:UpdateItem on inbox"),
        ("put_item", CALLS["put_item"], "dynamodb:PutItem on inbox"),
        ("batch_get_item", lambda inbox: inbox.rows(["key"]), "dynamodb:BatchGetItem on inbox"),
        ("query", lambda inbox: list(inbox.open_rows("orders")), "dynamodb:Query on inbox"),
    ],
)
def test_a_denied_call_names_its_action_and_table(inbox: DynamoDbInbox, stub: Stubber, call, make, named) -> None:
    stub.add_client_error(call, "AccessDeniedException", "canary", http_status_code=400)
    with pytest.raises(ClaimCheckError, match=named) as raised:
        make(inbox)
    assert "canary" not in str(raised.value)


def cancel(stub: Stubber, *reasons: dict[str, Any]) -> None:
    stub.add_client_error(
        "transact_write_items",
        "TransactionCanceledException",
        http_status_code=400,
        modeled_fields={"CancellationReasons": list(reasons)},
    )


@pytest.mark.parametrize(
    "reasons, reply",
    [
        pytest.param([REFUSED, NONE, NONE], Refused(ROW), id="ours"),
        pytest.param([{"Code": "ConditionalCheckFailed"}, NONE, NONE], Refused(None), id="ours, no row"),
        pytest.param([REFUSED, REFUSED, NONE], Refused(ROW), id="ours before theirs"),
        pytest.param([REFUSED, CONFLICT, NONE], Refused(ROW), id="ours beside a conflict"),
        pytest.param([NONE, REFUSED, NONE], WriteRefused(0), id="their first"),
        pytest.param([NONE, NONE, REFUSED], WriteRefused(1), id="their second"),
        pytest.param([NONE, REFUSED, REFUSED], WriteRefused(0), id="both of theirs"),
        pytest.param([NONE, CONFLICT, REFUSED], WriteRefused(1), id="theirs beside a conflict"),
    ],
)
def test_a_canceled_transaction_reports_which_condition_failed(
    inbox: DynamoDbInbox, stub: Stubber, reasons: list[dict[str, Any]], reply: object
) -> None:
    """Item 0 is the inbox row: a lost lease is told before anything of the handler's."""
    cancel(stub, *reasons)
    assert CALLS["transact_write_items"](inbox) == reply


@pytest.mark.parametrize("code", ["TransactionConflict", "ThrottlingError", "ProvisionedThroughputExceeded"])
@pytest.mark.parametrize("place", range(3))
def test_a_transaction_canceled_by_a_conflict_or_throttling_raises_unavailable(
    inbox: DynamoDbInbox, stub: Stubber, code: str, place: int
) -> None:
    """The SDK does not retry those."""
    cancel(stub, *({"Code": code} if place == at else NONE for at in range(3)))
    with pytest.raises(Unavailable, match=code):
        CALLS["transact_write_items"](inbox)


@pytest.mark.parametrize(
    "other, conflicts, is_counted",
    [(CONFLICT, 20, False), (CONFLICT, 100, True), ({"Code": "ThrottlingError"}, 4, True)],
    ids=["brief conflicts", "over a minute", "a conflict beside throttling"],
)
def test_only_the_first_minute_of_pure_conflicts_is_not_counted_as_an_outage(inbox, stub, other, conflicts, is_counted):
    for _ in range(conflicts):
        cancel(stub, NONE, CONFLICT, other)
    stub.add_response("transact_write_items", {})
    telemetry = RecordedTelemetry()
    runtime = ManualClock().runtime(telemetry=telemetry)
    commit(lambda: CALLS["transact_write_items"](inbox), Deadline(runtime, 900), runtime)
    assert (Unavailable.code in telemetry.counts) is is_counted
    assert other["Code"] in telemetry.events("warning")[0]


@pytest.mark.parametrize("code", ["ValidationError", "ItemCollectionSizeLimitExceeded", "SomethingNew"])
def test_a_transaction_canceled_for_another_reason_raises_commit_failed(
    inbox: DynamoDbInbox, stub: Stubber, code: str
) -> None:
    cancel(stub, NONE, {"Code": code, "Message": "text with data"}, NONE)
    with pytest.raises(CommitFailed, match=f"{code}, HTTP 400") as caught:
        CALLS["transact_write_items"](inbox)
    assert "data" not in str(caught.value)


URL = "https://dynamodb.eu-west-1.amazonaws.com"


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize(
    "error",
    [
        EndpointConnectionError(endpoint_url=URL),
        ConnectTimeoutError(endpoint_url=URL),
        ReadTimeoutError(endpoint_url=URL),
    ],
    ids=lambda error: type(error).__name__,
)
def test_the_inbox_raises_unavailable_when_dynamodb_does_not_respond(
    inbox: DynamoDbInbox, monkeypatch: pytest.MonkeyPatch, call: str, error: Exception
) -> None:
    def unanswered(**_: object) -> None:
        raise error

    monkeypatch.setattr(inbox._client, call, unanswered)
    with pytest.raises(Unavailable, match=f"no response, {type(error).__name__}"):
        CALLS[call](inbox)


@pytest.mark.parametrize("call", CALLS)
def test_missing_credentials_raise_unavailable(
    inbox: DynamoDbInbox, monkeypatch: pytest.MonkeyPatch, call: str
) -> None:
    def unsigned(**_: object) -> None:
        raise NoCredentialsError

    monkeypatch.setattr(inbox._client, call, unsigned)
    with pytest.raises(Unavailable):
        CALLS[call](inbox)


def test_a_handler_write_that_fails_sdk_validation_raises_commit_failed() -> None:
    """Only a user's own client validates. Repeating the write cannot help, and no other message is to blame."""
    client = Mock(**{"transact_write_items.side_effect": ParamValidationError(report="wrong type")})
    wrong = TableWrite(action="Delete", table="documents", key={"pk": "a"})
    with pytest.raises(CommitFailed, match="ParamValidationError"):
        DynamoDbInbox(client, "inbox").complete(ROW, guard=GUARD, writes=[wrong], token="o-1")


def test_the_gate_is_one_update_that_returns_the_old_row(inbox: DynamoDbInbox, stub: Stubber) -> None:
    expected = {
        "TableName": "inbox",
        "Key": {"pk": {"S": ROW.key}},
        "UpdateExpression": ANY,
        "ConditionExpression": ANY,
        "ExpressionAttributeNames": ANY,
        "ExpressionAttributeValues": ANY,
        "ReturnValues": "ALL_OLD",
        "ReturnValuesOnConditionCheckFailure": "ALL_OLD",
    }
    stub.add_response("update_item", {}, expected)
    CALLS["update_item"](inbox)


def test_a_commit_without_writes_is_one_conditional_put(inbox: DynamoDbInbox, stub: Stubber) -> None:
    """No transaction, which costs twice the write units."""
    stub.add_response("put_item", {})
    assert inbox.complete(ROW, guard=GUARD, writes=[], token="o-1") is None


@pytest.mark.parametrize(
    "call",
    [
        lambda client: get_item(client, "inbox", {"pk": "a"}),
        lambda client: [*get_items(client, "inbox", [{"pk": "a"}], sleep=lambda _: None)],
        lambda client: [*query(client, "inbox", "pk = :pk", {":pk": "a"})],
        lambda client: update(client, "inbox", {"pk": "a"}, "SET #b = :b", condition="#b < :b", values={":b": 1}),
        lambda client: CALLS["update_item"](DynamoDbInbox(client, "inbox")),
    ],
    ids=["get", "batch get", "query", "update", "gate"],
)
def test_a_truncated_response_raises_unavailable(call: Callable[[Any], object]) -> None:
    """The SDK returns it as an empty one, as if there were no item."""
    session: Any = boto3.Session(aws_access_key_id="test", aws_secret_access_key="test", region_name="eu-west-1")
    client = session.client("dynamodb", config=config_for("dynamodb"))
    body = b'{"Item":{"pk":{"S":"'

    def answer(request: Any, **_: object) -> AWSResponse:
        raw = HTTPResponse(body=io.BytesIO(body), status=200, preload_content=False)
        headers = HTTPHeaders()
        headers["content-length"] = str(len(body))
        return AWSResponse(request.url, 200, headers, raw)

    client.meta.events.register("before-send.dynamodb", answer)
    with pytest.raises(Unavailable, match="cut off"):
        call(client)


def test_a_denied_call_names_the_method_that_grants_access(client: Any, stub: Stubber) -> None:
    stub.add_client_error("get_item", "AccessDeniedException")
    with pytest.raises(CommitFailed, match='grant "get" with grant_handler_table'):
        DynamoDbItems(client).get("documents", {"pk": "a"})
    stub.add_client_error("transact_write_items", "AccessDeniedException")
    with pytest.raises(CommitFailed, match="with grant_handler_table"):
        transact(client, WRITES, token=ROW.key)


def test_a_scan_for_more_tenants_than_dynamodb_can_compare_filters_them_itself(inbox, stub) -> None:
    item = inbox_item(ROW) | {"pk": f"documents#t-1#{'0' * 32}"}
    items = [to_dynamodb(item | {"tenantId": tenant}) for tenant in ("t-100", "other")]
    request = {"TableName": "inbox", "FilterExpression": "updatedAt >= :after", "ExpressionAttributeValues": ANY}
    stub.add_response("scan", {"Items": items}, request)
    skipped: list[int] = []
    rows = inbox.changed_rows(RowFilter(tenants=[f"t-{number}" for number in range(101)], on_skipped=skipped.append))
    assert ([row.tenant_id for row in rows], skipped) == (["t-100"], [1])


def test_a_commit_with_an_expired_token_advises_signing_in(inbox, stub) -> None:
    stub.add_client_error("transact_write_items", "ExpiredTokenException", http_status_code=400)
    with pytest.raises(CommitFailed, match="sign in again"):
        CALLS["transact_write_items"](inbox)


# --- Item queues ------------------------------------------------------------------------------------------------------
# One process doesn't send two transactions for the same item at once.


def send(request, *keys):
    writes = [TableWrite(action="Delete", table="totals", key={"pk": key}) for key in keys]
    return transact(SimpleNamespace(transact_write_items=lambda **_: request()), writes, token="-".join(keys))


@pytest.fixture
def patient(monkeypatch):
    monkeypatch.setattr("claim_check.dynamodb.client._MAX_WAIT_SECONDS", 10 * PATIENCE_SECONDS)


@pytest.mark.usefixtures("patient")
def test_transactions_that_share_an_item_never_overlap():
    in_use = threading.Lock()
    all_ready = threading.Barrier(10, timeout=PATIENCE_SECONDS)

    def request():
        assert in_use.acquire(blocking=False)
        threading.Event().wait(0.005)  # the request's latency
        in_use.release()

    def commit(number):
        all_ready.wait()
        return send(request, f"own-{number}", "total")

    with ThreadPoolExecutor(10) as pool:
        assert list(pool.map(commit, range(10))) == [None] * 10


@pytest.mark.usefixtures("patient")
def test_transactions_for_different_items_are_sent_together():
    all_sent = threading.Barrier(10, timeout=PATIENCE_SECONDS)
    with ThreadPoolExecutor(10) as pool:
        assert list(pool.map(lambda number: send(all_sent.wait, f"own-{number}"), range(10))) == [None] * 10


def test_a_hung_request_does_not_block_its_item():
    both_sent = threading.Barrier(2, timeout=PATIENCE_SECONDS)
    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(lambda _: send(both_sent.wait, "total"), range(2))) == [None, None]


@pytest.mark.usefixtures("patient")
def test_a_failed_request_frees_its_items():
    with pytest.raises(ZeroDivisionError):
        send(lambda: 1 / 0, "total")
    assert send(lambda: None, "total") is None


@pytest.mark.usefixtures("patient")
def test_an_ingest_commits_different_objects_together():
    both_sent = threading.Barrier(2, timeout=PATIENCE_SECONDS)
    ledger = DynamoDbLedger(SimpleNamespace(transact_write_items=lambda **_: both_sent.wait()), "ledger")

    def commit(key):
        row = LedgerRow(bucket="b", key=key, state="PRESENT", revision=key)
        return ledger.write(row, seen=None, writes=[TableWrite(action="Delete", table="files", key={"pk": key})])

    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(commit, "ab")) == [None, None]

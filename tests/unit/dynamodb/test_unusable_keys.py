"""A disabled KMS key is reported as that, and not as a missing permission."""

from contextlib import suppress

import boto3
import pytest
from botocore.stub import Stubber

from claim_check import Table, Unavailable
from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.sqs import SqsQueue
from claim_check.dead_letters.bucket import S3DeadLetterArchive
from claim_check.dynamodb.client import DynamoDbItems, write
from claim_check.dynamodb.transaction import Transaction
from claim_check.dynamodb.unit_of_work import DynamoDbUnit
from claim_check.dynamodb.writes import TableWrite
from claim_check.errors import AccessDenied, ArchiveRefused, CommitFailed, PublishError, ReceiveRefused
from claim_check.handler.unit_of_work import unit_of
from claim_check.messages.delivery import OutgoingMessage
from claim_check.payloads.source import opened
from claim_check.payloads.writer import PayloadWriter
from claim_check.runtime import Deadline, Runtime
from claim_check_ops.operations.dlq.replacement import Unfinished, _step

QUEUE = "https://sqs.eu-west-1.amazonaws.com/111122223333/orders"


def stubbed(service):
    session = boto3.Session(aws_access_key_id="test", aws_secret_access_key="test", region_name="eu-west-1")
    return Stubber(session.client(service))


def assert_key_fix(error, code):
    text = str(error)
    assert code in text
    assert "enable the" in text
    assert ("cancel the deletion" in text) == ("InvalidState" in code)
    assert not any(word in text for word in ("allow", "s3:", "sqs:"))


@pytest.fixture(params=["KMS.DisabledException", "KMS.KMSInvalidStateException"])
def code(request):
    return request.param


@pytest.fixture
def s3():
    with stubbed("s3") as stub:
        yield stub
        stub.assert_no_pending_responses()


def publish(s3):
    writer = PayloadWriter(S3ObjectStore(s3.client), bucket="bucket", before_send_seconds=60, runtime=Runtime())
    with opened(b"abc", max_bytes=3) as source:
        writer.put(source, tenant_id="t", event_type="E", idempotency_key="1", message_id="1", content_type="text/csv")


def test_reading_a_payload(s3, code):
    s3.add_client_error("get_object", code, http_status_code=400)
    with pytest.raises(AccessDenied) as raised:
        S3ObjectStore(s3.client).open(bucket="bucket", key="key")
    assert_key_fix(raised.value, code)


def test_writing_a_payload(s3, code):
    s3.add_client_error("put_object", code, http_status_code=400)
    with pytest.raises(PublishError) as raised:
        publish(s3)
    assert_key_fix(raised.value, code)


def test_comparing_a_payload_that_exists(s3, code):
    s3.add_client_error("put_object", "PreconditionFailed", http_status_code=412)
    s3.add_client_error("head_object", "400", http_status_code=400)
    s3.add_client_error("get_object", code, http_status_code=400)
    with pytest.raises(PublishError, match=f"{code}.*enable the object's KMS key"):
        publish(s3)


def test_replacing_a_file(s3, code):
    s3.add_client_error("put_object", code, http_status_code=400)
    with pytest.raises(Unfinished) as raised, _step("The file was not uploaded", needs="s3:PutObject"):
        publish(s3)
    assert_key_fix(raised.value, code)


def test_reading_an_archived_dead_letter(s3, code):
    s3.add_client_error("get_object", code, http_status_code=400)
    with pytest.raises(ArchiveRefused) as raised:
        S3DeadLetterArchive(s3.client, "bucket")._read("key")
    assert_key_fix(raised.value, code)


def dynamodb_failing(operation, code):
    message = "KMS key disabled error: a key" if code == "KMS.DisabledException" else "KMS validation error: a key"
    dynamodb = stubbed("dynamodb")
    dynamodb.add_client_error(operation, "ValidationException", message)
    return dynamodb


def test_a_handler_that_skips_an_unreadable_item_cannot_commit(code):
    with dynamodb_failing("get_item", code) as dynamodb:
        tx = Transaction(DynamoDbUnit(Deadline(Runtime(), float("inf")), DynamoDbItems(dynamodb.client)))
        with suppress(CommitFailed):
            tx.get(Table("prices", partition_key="pk"), {"pk": "tea"})
    with pytest.raises(CommitFailed) as raised:
        unit_of(tx).check_commit()
    assert_key_fix(raised.value, code)


def test_writing_an_item_does_not_blame_the_item(code):
    put = TableWrite(action="Put", table="inbox", key={"pk": "a"}, item={"pk": "a"})
    with dynamodb_failing("put_item", code) as dynamodb, pytest.raises(Unavailable) as raised:
        write(dynamodb.client, put, invalid=CommitFailed)
    assert_key_fix(raised.value, code)


@pytest.mark.parametrize(
    "code", ["KMS.DisabledException", "KMS.InvalidStateException", "KmsDisabled", "KmsInvalidState"]
)
def test_sending_and_receiving_messages(code):
    with stubbed("sqs") as sqs:
        sqs.add_client_error("send_message_batch", code, http_status_code=400)
        sqs.add_client_error("receive_message", code, http_status_code=400)
        queue = SqsQueue(sqs.client)
        with pytest.raises(PublishError) as sending:
            queue.send_batch(QUEUE, [OutgoingMessage(body="1", attributes={})])
        with pytest.raises(ReceiveRefused) as receiving:
            queue.receive_batch(QUEUE, count=1, wait_seconds=0, visibility_seconds=30, attempt_id=None)
    assert_key_fix(sending.value, code)
    assert_key_fix(receiving.value, code)

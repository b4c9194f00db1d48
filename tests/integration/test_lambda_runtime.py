"""The real asset processes messages without the emulator, under AWS's runtime interface client and against moto."""

import json
import sys
from dataclasses import dataclass
from pathlib import Path

import aws_cdk as cdk
import pytest
from aws_cdk.assertions import Template

from claim_check import Event, EventStates, Producer
from claim_check.aws.session import USER_AGENT, shared
from claim_check.dynamodb.client import from_dynamodb
from claim_check.settings import PRODUCER_OUTPUT
from claim_check_cdk import ClaimCheckFunction, ClaimCheckPipeline, DomainTable
from tests.support.lambda_runtime import Invocation, RunningFunction, running_function
from tests.support.moto_server import ACCOUNT, REGION, Moto, MotoStack, moto_server
from tests.support.templates import make_stack, only

pytestmark = [
    pytest.mark.integration,
    pytest.mark.skipif(sys.platform != "linux", reason="awslambdaric runs only on Linux"),
]

HANDLERS = Path(__file__).parent / "apps" / "chained" / "reports"
ALL_DELETED = {"batchItemFailures": []}


@dataclass
class Pipeline:
    """A pipeline whose event source mapping is the test."""

    moto: Moto
    function: RunningFunction
    variables: dict[str, str]

    def receive(self, queue: str = "CLAIM_CHECK_QUEUE_URL") -> list[dict]:
        """Take the messages out of the queue in this variable."""
        url = self.variables[queue]
        request = {"MaxNumberOfMessages": 10, "MessageAttributeNames": ["All"], "MessageSystemAttributeNames": ["All"]}
        return self.moto.sqs.receive_message(QueueUrl=url, **request).get("Messages", [])

    def consume(self) -> Invocation:
        """Invoke the function with what is in the queue, and delete it."""
        url = self.variables["CLAIM_CHECK_QUEUE_URL"]
        messages = self.receive()
        assert messages
        invocation = self.function.invoke({"Records": [record(message, url) for message in messages]})
        for message in messages:
            self.moto.sqs.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])
        return invocation

    def rows(self, message_id: str) -> int | None:
        """What the handler has stored for an event."""
        found = self.moto.dynamodb.get_item(TableName=self.variables["REPORTS_TABLE"], Key={"pk": {"S": message_id}})
        return from_dynamodb(found["Item"])["rows"] if "Item" in found else None


def record(message, queue_url):
    """A message as Lambda passes it to a function."""
    return {
        "messageId": message["MessageId"],
        "receiptHandle": message["ReceiptHandle"],
        "body": message["Body"],
        "attributes": message["Attributes"],
        "messageAttributes": {
            name: {"dataType": attribute["DataType"], "stringValue": attribute["StringValue"]}
            for name, attribute in message.get("MessageAttributes", {}).items()
        },
        "md5OfBody": message["MD5OfBody"],
        "eventSource": "aws:sqs",
        "eventSourceARN": f"arn:aws:sqs:{REGION}:{ACCOUNT}:{queue_url.rpartition('/')[2]}",
        "awsRegion": REGION,
    }


def synthesize() -> tuple[Template, Path]:
    """The template of a pipeline, and the folder of its asset."""
    stack = make_stack()
    table = DomainTable(stack, "Reports").table
    ClaimCheckPipeline(
        stack,
        "Pipeline",
        handler="reports.handler:handle",
        handler_package=HANDLERS,
        handler_environment={"REPORTS_TABLE": table.table_name},
        max_payload=cdk.Size.mebibytes(64),
    )
    (function,) = (child for child in stack.node.find_all() if isinstance(child, ClaimCheckFunction))
    return Template.from_stack(stack), function.bundle.path.resolve()


@pytest.fixture(scope="module")
def pipeline(tmp_path_factory):
    """This process publishes, in a shell that has only ``AWS_REGION``."""
    folder = tmp_path_factory.mktemp("lambda")
    template, asset = synthesize()
    properties = only(template, "AWS::Lambda::Function")
    (output,) = (output for name, output in template.find_outputs("*").items() if PRODUCER_OUTPUT in name)
    with moto_server(folder) as moto, pytest.MonkeyPatch.context() as monkeypatch:
        stack = MotoStack(moto, template.to_json())
        of_producers = moto.variables | json.loads(stack.resolve(output["Value"]))
        variables = of_producers | stack.resolve(properties["Environment"]["Variables"])  # the handler publishes, too
        for name, value in of_producers.items():
            monkeypatch.setenv(name, value)
        shared.cache_clear()
        with running_function(asset, properties, variables, folder) as function:
            yield Pipeline(moto, function, variables)


def file_event(message_id, rows, width=10):
    content = b"number,text\n" + b"".join(b"%d,%s\n" % (number, b"x" * width) for number in range(rows))
    return Event("FileUploaded", tenant_id="t-1", message_id=message_id, payload=content, content_type="text/csv")


def test_a_file_is_uploaded_in_parts_and_processed_once(pipeline, monkeypatch):
    monkeypatch.setenv("CLAIM_CHECK_MULTIPART_THRESHOLD_BYTES", str(8 * 2**20))
    event = file_event("large", rows=2_000, width=10_000)
    claim = Producer.from_environment().publish(event).payload
    assert "-" in pipeline.moto.s3.head_object(Bucket=claim.bucket, Key=claim.key)["ETag"], "it has parts"
    assert pipeline.consume().response == ALL_DELETED
    assert pipeline.rows("large") == 2_000
    assert pipeline.consume().response == ALL_DELETED, "the handler's own, inline message"
    assert pipeline.rows("large-counted") == 2_000
    assert EventStates.from_environment().get("large", tenant_id="t-1").status == "completed"

    Producer.from_environment().publish(event)
    assert pipeline.consume().response == ALL_DELETED
    assert pipeline.receive() == [], "the handler has not run again"


def test_tampered_payload_is_dead_lettered(pipeline):
    event = file_event("changed", rows=3)
    claim = Producer.from_environment().publish(event).payload
    stored = pipeline.moto.s3.head_object(Bucket=claim.bucket, Key=claim.key)
    same = {"ContentType": stored["ContentType"], "Metadata": stored["Metadata"]}
    pipeline.moto.s3.put_object(Bucket=claim.bucket, Key=claim.key, Body=event.payload.replace(b"xx", b"yy"), **same)
    assert pipeline.consume().response == ALL_DELETED
    assert pipeline.rows("changed") is None
    (dead_lettered,) = pipeline.receive("CLAIM_CHECK_DLQ_URL")
    assert "ChecksumMismatch" in json.dumps(dead_lettered["MessageAttributes"])


def test_a_failure_is_reported_to_lambda_and_logged_as_json(pipeline):
    published = Producer.from_environment().publish(Event("Broken", tenant_id="t-1", message_id="broken", payload=b"-"))
    invocation = pipeline.consume()
    assert invocation.response == {"batchItemFailures": [{"itemIdentifier": published.sqs_message_id}]}
    (error,) = (line for line in map(json.loads, invocation.lines) if line.get("level") == "ERROR")
    assert (error["errorCode"], error["messageId"]) == ("HandlerFailed", "broken")
    assert invocation.trace_id.startswith(f"Root={error['xray_trace_id']};")


def test_aws_requests_carry_the_trace_header_for_lambda_loop_detection(pipeline):
    Producer.from_environment().publish(file_event("traced", rows=3))
    with pipeline.moto.recording() as requests:
        invocation = pipeline.consume()
    pipeline.consume()
    of_function = [headers for headers in requests if USER_AGENT in headers["User-Agent"]]
    operations = {headers.get("X-Amz-Target", "").partition(".")[2] for headers in of_function}
    assert operations >= {"SendMessageBatch", "TransactWriteItems"}
    assert {headers.get("X-Amzn-Trace-Id") for headers in of_function} == {invocation.trace_id}
    assert not any("awscrt" in headers["User-Agent"] for headers in of_function)

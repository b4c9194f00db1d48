"""The guide's two functions work on the emulator with only their grants, and a topic's messages open too."""

import json

import aws_cdk as cdk
import pytest
from aws_cdk import aws_lambda as lambda_

from claim_check import Event, PayloadStore, Producer
from claim_check_cdk import InvalidSettingsError, LibraryLayer
from claim_check_ops.local import EmbeddedAws
from tests.support.deployed import deploy
from tests.support.pages import EXAMPLES, synthesize
from tests.support.programs import needs
from tests.support.waiting import wait_until


@pytest.mark.integration
@needs("openssl")
def test_the_deployed_app_reads_good_reports_and_fails_a_damaged_one(tmp_path):
    synthesize(EXAMPLES / "without_pipeline" / "app.py", tmp_path, {"claim-check:local": "true"})
    with EmbeddedAws(enforce_iam=True) as aws:
        deploy(aws, tmp_path)
        functions = aws.lambda_.list_functions()["Functions"]
        (sender,) = (one for one in functions if one["Handler"] == "send_report.handler")
        (reader,) = (one["FunctionName"] for one in functions if one["Handler"] == "read_report.handler")

        def wait_for_log(text):
            wait_until(lambda: any(text in line for line in aws.lambda_logs(reader)), what=text)

        for name, text, lines in [("july", "tea\nmilk", 2), ("large", "tea\n" * 500_000, 500_000)]:
            request = json.dumps({"id": name, "text": text})
            response = aws.lambda_.invoke(FunctionName=sender["FunctionName"], Payload=request)
            assert "FunctionError" not in response, response["Payload"].read()
            wait_for_log(f"Report {name} has {lines} lines")

        variables = sender["Environment"]["Variables"]
        producer = Producer.for_queue(variables["QUEUE_URL"], bucket=variables["BUCKET"], boto3_session=aws.session)
        document = json.loads(
            producer.prepare(Event("Report", tenant_id="acme", message_id="damaged", payload=b"tea")).message.body
        )
        document["payloadRef"]["sha256"] = "0" * 64
        aws.sqs.send_message(QueueUrl=variables["QUEUE_URL"], MessageBody=json.dumps(document))
        wait_for_log("ChecksumMismatch")
        assert not any("Report damaged has" in line for line in aws.lambda_logs(reader))


@pytest.mark.integration
@pytest.mark.parametrize("raw", ["true", "false"])
def test_a_polling_loop_opens_what_a_topic_delivers(embedded_aws, raw):
    name = f"own-function-{raw}"
    sqs, sns = embedded_aws.sqs, embedded_aws.client("sns")
    embedded_aws.s3.create_bucket(Bucket=name)
    url = sqs.create_queue(QueueName=name)["QueueUrl"]
    arn = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["QueueArn"])["Attributes"]["QueueArn"]
    topic = sns.create_topic(Name=name)["TopicArn"]
    sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=arn, Attributes={"RawMessageDelivery": raw})
    producer = Producer.for_queue(topic, bucket=name, boto3_session=embedded_aws.session)
    producer.publish(Event.json({"total": 12}, event_type="Order", tenant_id="acme", message_id="o-1"))
    (record,) = wait_until(lambda: sqs.receive_message(QueueUrl=url).get("Messages"), what="the message")
    assert ("TopicArn" in record["Body"]) == (raw == "false")
    with PayloadStore(name, boto3_session=embedded_aws.session).open_record(record) as (event, stream):
        assert (event.message_id, stream.json()) == ("o-1", {"total": 12})


def test_the_layer_rejects_a_function_that_cannot_use_it():
    stack = cdk.Stack()
    code = lambda_.Code.from_inline("exports.handler = () => {}")
    function = lambda_.Function(stack, "Node", runtime=lambda_.Runtime.NODEJS_22_X, code=code, handler="index.handler")
    with pytest.raises(InvalidSettingsError, match=r"function = .*nodejs22\.x"):
        LibraryLayer(stack, "Library", function=function)

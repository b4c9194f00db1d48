"""A shell with two profiles, and a stand-in for AWS that accepts every call of a publisher."""

import json
from contextlib import contextmanager

import boto3

from claim_check import Event
from tests.support.scripted_aws import scripted_aws

VARIABLES = {
    "CLAIM_CHECK_BUCKET": "payloads",
    "CLAIM_CHECK_QUEUE_URL": "http://127.0.0.1/111122223333/invoices",
    "CLAIM_CHECK_BEFORE_SEND_SECONDS": "3600",
    "CLAIM_CHECK_STATE_CONSUMER": "Invoices",
    "CLAIM_CHECK_STATE_TABLE": "inbox",
}
INLINE = Event.json({"cents": 900}, event_type="Filed", tenant_id="acme")
FILE = Event("Filed", tenant_id="acme", payload=b"order,cents")

PROFILES = """
[default]
aws_access_key_id = DEFAULT
aws_secret_access_key = test
[profile other]
aws_access_key_id = OTHER
aws_secret_access_key = test
"""


def key_of(request):
    return request.headers["Authorization"].split("/")[0].rpartition("=")[2]


def accept(request):
    if request.service == "cloudformation":
        output = f"<OutputKey>ProducerEnvironment</OutputKey><OutputValue>{json.dumps(VARIABLES)}</OutputValue>"
        stacks = f"<Stacks><member><Outputs><member>{output}</member></Outputs></member></Stacks>"
        return 200, {}, f"<Response><DescribeStacksResult>{stacks}</DescribeStacksResult></Response>".encode()
    if request.service == "sqs":
        sent = [{"Id": entry["Id"], "MessageId": "m"} for entry in json.loads(request.body)["Entries"]]
        return 200, {}, json.dumps({"Successful": sent}).encode()
    return 200, {}, b"" if request.service == "s3" else b"{}"


@contextmanager
def publisher_shell(monkeypatch, folder):
    with scripted_aws(monkeypatch) as server:
        server.respond = accept
        server.config = folder / "config"
        server.config.write_text(PROFILES)
        monkeypatch.setenv("AWS_CONFIG_FILE", str(server.config))
        monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        monkeypatch.delenv("AWS_ACCESS_KEY_ID")
        monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
        monkeypatch.setattr(boto3, "DEFAULT_SESSION", None)
        monkeypatch.setattr("claim_check.runtime.Retry.pause", lambda *_: 0)
        yield server

"""Lambda's init phase has a full core, so an entry point imports its modules there, and not in its first invocation."""

import json
import subprocess
import sys

import pytest

from tests.support.stored_data import TENANT, Pipeline, declaration, event

PROGRAM = """
import json, sys, types
import claim_check.handlers
before = set(sys.modules)
context = types.SimpleNamespace(aws_request_id="request", get_remaining_time_in_millis=lambda: 60_000)
answer = getattr(claim_check.handlers, sys.argv[1])(json.loads(sys.argv[2]), context)
print(json.dumps([answer, sorted(name for name in sys.modules.keys() - before if name.startswith("claim_check"))]))
"""
HANDLERS = """
def handle(message, tx): message.read()
def put(change, stream, tx): stream.read()
def delete(change, tx): pass
"""


def queued(pipeline):
    return {"Records": [pipeline._record(message) for message in pipeline.receive(pipeline.queue_url)]}


def a_claim(pipeline):
    pipeline.publish(event("claim"), inline="never")
    return queued(pipeline)


def an_object(pipeline):
    pipeline.aws.s3.put_object(Bucket=pipeline.name, Key="key", Body="1")
    pipeline.notify("key", 1)
    return queued(pipeline)


def a_staged_row(pipeline):
    pipeline.stage(event("staged"))
    (item,) = pipeline.items("outbox")
    change = {"Keys": {"pk": item["pk"]}, "NewImage": item, "SequenceNumber": "1"}
    return {"Records": [{"eventSource": "aws:dynamodb", "eventName": "INSERT", "dynamodb": change}]}


def a_dead_letter(pipeline):
    pipeline.aws.sqs.send_message(QueueUrl=pipeline.dlq_url, MessageBody="dead")
    return {}


NO_FAILURES = {"batchItemFailures": []}
REQUEST = {"tenantId": TENANT, "eventType": "Placed", "payloadText": "text"}
CASES = {
    "producer": (lambda _: REQUEST, {"messageId": "request"}),
    "consumer": (a_claim, NO_FAILURES),
    "uploads": (lambda _: {"routeKey": "POST /uploads", "body": json.dumps(declaration("file"))}, {"statusCode": 201}),
    "dead_letters": (a_dead_letter, {}),
    "outbox_relay": (a_staged_row, NO_FAILURES),
    "outbox_sweep": (a_staged_row, {}),
    "ingester": (an_object, NO_FAILURES),
    "ingest_forwarder": (lambda _: {"id": "1", "detail": {"bucket": {"name": "b"}, "object": {"key": "k"}}}, {}),
    "ingest_reconciliation": (an_object, {}),
    "reconciler": (a_claim, {}),
}


def invoke(function, request, variables, aws, folder):
    (folder / "first.py").write_text(HANDLERS, encoding="utf-8")
    environment = aws.process_environment() | variables | {"_HANDLER": f"claim_check.handlers.{function}"}
    command = [sys.executable, "-c", PROGRAM, function, json.dumps(request)]
    done = subprocess.run(command, check=False, capture_output=True, text=True, env=environment, cwd=folder)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout.splitlines()[-1])


@pytest.mark.parametrize("function", CASES)
def test_a_first_invocation_imports_none_of_the_librarys_modules(function, embedded_aws, monkeypatch, tmp_path):
    for name, value in embedded_aws.environment().items():
        monkeypatch.setenv(name, value)
    make_request, expected = CASES[function]
    with Pipeline(embedded_aws, "first", fifo=function == "ingest_forwarder") as pipeline:
        handlers = {"handler": "first:handle", "ingest_apply_put": "first:put", "ingest_apply_delete": "first:delete"}
        variables = pipeline.variables(foreign="", **handlers)
        answer, imported = invoke(function, make_request(pipeline), variables, embedded_aws, tmp_path)
    assert {key: answer[key] for key in expected} == expected
    assert imported == []

"""Plain boto3 scripts that do the main work of the worker and of the operator's commands.

They read the same environment variables, and import nothing from this library.
"""

from __future__ import annotations

import hashlib
import json
import os
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import boto3

from benchmarks.cpu_log import note_message


def command(name: str) -> list[str]:
    """Return the command line that calls one of this module's functions."""
    return [sys.executable, "-m", __name__, name]


def work() -> None:
    """Handle one message at a time, between two conditional writes, until the process is killed."""
    sqs, dynamodb = boto3.client("sqs"), boto3.client("dynamodb")
    queue, table = _setting("QUEUE_URL"), _setting("INBOX_TABLE")
    while True:
        for messages in _batches(sqs, queue, wait_seconds=20):
            for message in messages:
                body = json.loads(message["Body"])
                item: Any = {"pk": {"S": body["messageId"]}, "state": {"S": "STARTED"}}
                dynamodb.put_item(TableName=table, Item=item, ConditionExpression="attribute_not_exists(pk)")
                json.loads(body["inline"]["body"])
                note_message()
                item["state"] = {"S": "DONE"}
                dynamodb.put_item(TableName=table, Item=item, ConditionExpression="attribute_exists(pk)")
            sqs.delete_message_batch(QueueUrl=queue, Entries=_handles(messages))


def send(*files: str) -> None:
    """Upload each file with its SHA-256, and send a pointer to it."""
    s3, sqs = boto3.client("s3"), boto3.client("sqs")
    for path in map(Path, files):
        content = path.read_bytes()
        s3.put_object(Bucket=_setting("BUCKET"), Key=path.name, Body=content)
        pointer = {"key": path.name, "sha256": hashlib.sha256(content).hexdigest()}
        sqs.send_message(QueueUrl=_setting("QUEUE_URL"), MessageBody=json.dumps(pointer))


def find() -> None:
    """Print the ID and state of each row of the inbox."""
    for page in boto3.client("dynamodb").get_paginator("scan").paginate(TableName=_setting("INBOX_TABLE")):
        for item in page["Items"]:
            print(item["pk"]["S"], item["state"]["S"])


def list_dead_letters() -> None:
    """Count the dead letters by type, and make them visible again."""
    sqs, dlq = boto3.client("sqs"), _setting("DLQ_URL")
    batches = list(_batches(sqs, dlq))
    print(Counter(json.loads(message["Body"])["eventType"] for messages in batches for message in messages))
    for messages in batches:
        sqs.change_message_visibility_batch(QueueUrl=dlq, Entries=_handles(messages, VisibilityTimeout=0))


def redrive() -> None:
    """Move the dead letters back to the queue."""
    sqs, dlq = boto3.client("sqs"), _setting("DLQ_URL")
    for messages in _batches(sqs, dlq):
        entries: Any = [{"Id": message["MessageId"], "MessageBody": message["Body"]} for message in messages]
        sqs.send_message_batch(QueueUrl=_setting("QUEUE_URL"), Entries=entries)
        sqs.delete_message_batch(QueueUrl=dlq, Entries=_handles(messages))


def _batches(sqs: Any, url: str, wait_seconds: int = 1) -> Iterator[list[Any]]:
    request = {"QueueUrl": url, "MaxNumberOfMessages": 10, "WaitTimeSeconds": wait_seconds, "VisibilityTimeout": 300}
    while messages := sqs.receive_message(**request).get("Messages"):
        yield messages


def _handles(messages: list[Any], **more: object) -> list[Any]:
    return [{"Id": message["MessageId"], "ReceiptHandle": message["ReceiptHandle"], **more} for message in messages]


def _setting(name: str) -> str:
    return os.environ[f"CLAIM_CHECK_{name}"]


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])

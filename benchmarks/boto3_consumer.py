"""A plain boto3 loop that does a worker's main work. It handles one message at a time, until the process is killed."""

import json
import os
from typing import Any

import boto3

from benchmarks.cpu_log import note_message


def main() -> None:
    """Receive ten messages, parse each between two conditional writes, and delete them together."""
    sqs, dynamodb = boto3.client("sqs"), boto3.client("dynamodb")
    queue, table = os.environ["CLAIM_CHECK_QUEUE_URL"], os.environ["CLAIM_CHECK_INBOX_TABLE"]
    while True:
        messages = sqs.receive_message(QueueUrl=queue, MaxNumberOfMessages=10, WaitTimeSeconds=20).get("Messages", [])
        for message in messages:
            body = json.loads(message["Body"])
            item: Any = {"pk": {"S": body["messageId"]}, "state": {"S": "STARTED"}}
            dynamodb.put_item(TableName=table, Item=item, ConditionExpression="attribute_not_exists(pk)")
            json.loads(body["inline"]["body"])
            note_message()
            item["state"] = {"S": "DONE"}
            dynamodb.put_item(TableName=table, Item=item, ConditionExpression="attribute_exists(pk)")
        if messages:
            handles: Any = [{"Id": it["MessageId"], "ReceiptHandle": it["ReceiptHandle"]} for it in messages]
            sqs.delete_message_batch(QueueUrl=queue, Entries=handles)


if __name__ == "__main__":
    main()

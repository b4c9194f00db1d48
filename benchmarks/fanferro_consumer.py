"""A fanferro consumer with a DynamoDB inbox. Like the worker, it makes two conditional writes per message.

It runs in its own virtual environment. The argument is the number of pollers.
"""
# mypy: ignore-errors
# fanferro and aiobotocore aren't installed in the environment that runs mypy.

import asyncio
import os
import sys
import time
from typing import Any

import fanferro
from aiobotocore.session import get_session
from fanferro.idempotency import Claim, idempotent

from benchmarks.cpu_log import note_message


class DynamoDbInbox:
    """A DynamoDB implementation of fanferro's `IdempotencyStore`. fanferro only comes with an in-memory one."""

    def __init__(self, client: Any, table: str) -> None:
        """Use a table whose partition key is ``pk``."""
        self._client = client
        self._table = table

    async def claim(self, key: str, *, lock_ttl: float) -> Claim:
        """Claim a key if it's new or has expired. Otherwise, return its current state."""
        try:
            await self._client.put_item(
                TableName=self._table,
                Item=_item(key, Claim.IN_PROGRESS, lock_ttl),
                ConditionExpression="attribute_not_exists(pk) OR expires < :now",
                ExpressionAttributeValues={":now": {"N": str(int(time.time()))}},
                ReturnValuesOnConditionCheckFailure="ALL_OLD",
            )
        except self._client.exceptions.ConditionalCheckFailedException as refusal:
            return Claim(refusal.response["Item"]["claim"]["S"])
        return Claim.ACQUIRED

    async def complete(self, key: str, *, ttl: float) -> None:
        """Mark a key as processed."""
        item = _item(key, Claim.COMPLETED, ttl)
        await self._client.put_item(TableName=self._table, Item=item, ConditionExpression="attribute_exists(pk)")

    async def release(self, key: str) -> None:
        """Delete a key, so that it can be claimed again."""
        await self._client.delete_item(TableName=self._table, Key={"pk": {"S": key}})


def _item(key: str, claim: Claim, seconds: float) -> dict[str, dict[str, str]]:
    return {"pk": {"S": key}, "claim": {"S": claim.value}, "expires": {"N": str(int(time.time() + seconds))}}


async def _handle(_body: dict) -> None:
    note_message()


async def _consume(pollers: int) -> None:
    client = fanferro.Client(endpoint_url=os.environ["AWS_ENDPOINT_URL"], provisioning=fanferro.Provisioning.assume())
    queue = client.queue("bench", url=os.environ["CLAIM_CHECK_QUEUE_URL"])
    async with client, get_session().create_client("dynamodb") as dynamodb:
        inbox = DynamoDbInbox(dynamodb, os.environ["CLAIM_CHECK_INBOX_TABLE"])
        await queue.consumer(_handle, middleware=[idempotent(inbox)], pollers=pollers).run()


if __name__ == "__main__":
    asyncio.run(_consume(int(sys.argv[1])))

"""A handler that starts one execution of a durable function for each event.

Create the pipeline with ``inline="never"`` and ``payload_access="none"``, and allow ``pipeline.consumer`` to invoke the
function, which opens the claim with ``PayloadStore``. The payload expires along with the pipeline's messages, so copy
anything that a longer execution will need.
"""

import hashlib
import json
import os

import boto3

from claim_check import Claim, Message, Transaction

client = boto3.client("lambda")


def handle(message: Message, tx: Transaction) -> None:  # noqa: ARG001 - it writes no row
    assert isinstance(message.payload, Claim), "the pipeline needs inline='never'"
    client.invoke(
        FunctionName=os.environ["DURABLE_FUNCTION"],  # the ARN of a version or an alias
        InvocationType="Event",
        # On a repeat, Lambda returns the execution that already has this name.
        DurableExecutionName=hashlib.sha256(message.effect_token.encode()).hexdigest(),
        Payload=json.dumps({"tenant": message.tenant_id, "claim": message.payload.to_json()}),
    )

"""Processes a batch of orders, and tells Lambda which ones to retry."""

from typing import Any

from aws_lambda_powertools import Logger
from aws_lambda_powertools.utilities.batch import BatchProcessor, EventType, process_partial_response
from aws_lambda_powertools.utilities.batch.types import PartialItemFailureResponse
from aws_lambda_powertools.utilities.data_classes.sqs_event import SQSRecord
from aws_lambda_powertools.utilities.typing import LambdaContext

logger = Logger()
processor = BatchProcessor(EventType.SQS)


def process_order(record: SQSRecord) -> None:
    try:
        # SQS can deliver a message twice, so whatever you do here must be safe to repeat.
        logger.info("Processed an order", order_id=record.json_body["id"])
    except Exception:
        logger.exception("An order failed", message_id=record.message_id)
        raise


def handler(event: dict[str, Any], context: LambdaContext) -> PartialItemFailureResponse:
    return process_partial_response(event, process_order, processor, context)

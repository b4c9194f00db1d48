"""Adds each order to a search index, 50 at a time."""

from http import HTTPStatus
from typing import Any

from pydantic import BaseModel, Field

from claim_check import Message, PermanentError, batched


class OrderPlaced(BaseModel):
    id: str = Field(min_length=1)
    customer: str


def put_documents(documents: list[dict[str, Any]]) -> list[int]:
    """Create or replace each document under its ``id``, in one request, and return an HTTP status for each."""
    raise NotImplementedError(f"send {len(documents)} documents to your search service, with a timeout")


def error_of(status: int) -> Exception | None:
    if status == HTTPStatus.BAD_REQUEST:
        return PermanentError("the index rejected the order")  # dead-letters this message
    return None if status == HTTPStatus.OK else ConnectionError(f"HTTP {status}")  # retries it


@batched(size=50)
def index(documents: list[dict[str, Any]]) -> list[Exception | None]:
    return [error_of(status) for status in put_documents(documents)]


def handle(order: OrderPlaced, message: Message) -> None:
    index({"id": f"{message.tenant_id}#{order.id}", "customer": order.customer})  # returns once its batch is sent

"""A handler and its tests."""

from claim_check import Message, PermanentError, Table, Transaction
from claim_check.testing import run

FILES = Table("files", partition_key="id")


class EmptyFile(PermanentError):
    code = "EmptyFile"


def handle(message: Message, tx: Transaction) -> None:
    if not message.content_length:
        raise EmptyFile("the file is empty")
    key = f"{message.tenant_id}#{message.idempotency_key}"  # the idempotency key defaults to the event's ID
    tx.put(FILES, {"id": key, "size": len(message.read())})


def test_a_file_becomes_a_row() -> None:
    result = run(handle, b"%PDF-1.7", tenant_id="acme", message_id="contract")
    assert result.rows("files") == [{"id": "acme#contract", "size": 8}]


def test_an_empty_file_is_dead_lettered() -> None:
    assert run(handle, b"").dead_lettered == "EmptyFile"

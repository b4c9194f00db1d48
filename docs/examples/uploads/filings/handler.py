"""Records each uploaded file."""

import os

from claim_check import InvalidPayload, Message, Table, Transaction


def handle(message: Message, tx: Transaction) -> None:
    files = Table(os.environ["FILES_TABLE"], partition_key="tenant", sort_key="id")
    # An upload can repeat another event's message_id, so use the idempotency key.
    tx.put(files, {"tenant": message.tenant_id, "id": message.idempotency_key, "sha256": message.sha256})


def handle_for_case(message: Message, tx: Transaction) -> None:
    cases = Table(os.environ["CASES_TABLE"], partition_key="tenant", sort_key="id")  # grant "get"
    case_id = message.domain_ref.get("caseId")  # the user chose this, so look it up within their tenant
    if not case_id or tx.get(cases, {"tenant": message.tenant_id, "id": str(case_id)}) is None:
        raise InvalidPayload("the tenant has no such case")
    handle(message, tx)

"""Accept only the payload that is on record."""

from claim_check import Claim, Envelope, Message, Table, Transaction, expecting

RECORDS: dict[str, Claim] = {}
"""The claim of each document, stored when it was staged. Use a table in your application."""

INVOICES = Table("invoices", partition_key="pk")


def recorded(envelope: Envelope) -> Claim | None:
    """Return the claim on record, or None to compare nothing."""
    return RECORDS.get(str(envelope.domain_ref["documentId"]))


@expecting(recorded)
def handle(message: Message, tx: Transaction) -> None:
    """Runs only if the claim of the message is the recorded one."""
    tx.put(INVOICES, {"pk": f"{message.tenant_id}#{message.message_id}", "bytes": len(message.read())})

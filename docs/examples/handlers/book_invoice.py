"""Book an invoice once, for a customer that exists."""

from claim_check import ConsumeError, Message, PermanentError, Table, Transaction


class DuplicateInvoice(PermanentError):
    """The message is dead-lettered immediately."""

    code = "DuplicateInvoice"


class CustomerUnknown(ConsumeError):
    """The message is retried, then dead-lettered."""

    code = "CustomerUnknown"


INVOICES = Table("invoices", partition_key="tenant", sort_key="number")
CUSTOMERS = Table("customers", partition_key="tenant", sort_key="customer")


def handle(message: Message, tx: Transaction) -> None:
    invoice = message.json()
    tx.put(
        INVOICES,
        {"tenant": message.tenant_id, "number": invoice["number"], "total": invoice["total"]},
        condition="attribute_not_exists(tenant)",
        if_condition_fails=DuplicateInvoice("this invoice number is already booked"),
    )
    tx.check(
        CUSTOMERS,
        {"tenant": message.tenant_id, "customer": invoice["customer"]},
        condition="attribute_exists(tenant)",
        if_condition_fails=CustomerUnknown("this customer does not exist yet"),
    )
    tx.update(
        CUSTOMERS,
        {"tenant": message.tenant_id, "customer": f"{invoice['customer']}#count"},
        "ADD invoices :one",
        values={":one": 1},
    )

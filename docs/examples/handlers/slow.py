"""Stop before the time limit; the message is delivered again."""

from claim_check import DeadlineExceeded, Message, Table, Transaction

PAGES = Table("pages", partition_key="document")
PAGE_BYTES = 64 * 1024
SECONDS_FOR_A_PAGE = 2.0


def handle(message: Message, tx: Transaction) -> None:
    """Work through a payload page by page while there is time."""
    pages = 0
    stream = message.open()
    while stream.read(PAGE_BYTES):
        if message.remaining_seconds() < SECONDS_FOR_A_PAGE:
            raise DeadlineExceeded(f"{pages} pages done; the next attempt starts again")
        pages += 1
    tx.put(PAGES, {"document": f"{message.tenant_id}#{message.idempotency_key}", "pages": pages})

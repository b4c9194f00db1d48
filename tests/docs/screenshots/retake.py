"""Retakes the console's screenshots in docs/images: ``python -m tests.docs.screenshots.retake``.

It runs a shop on the emulator for eleven minutes, because the console's charts cover the last ten.
"""

import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from random import Random

import aws_cdk as cdk

from claim_check import Event, Producer
from claim_check_cdk import ClaimCheckPipeline, DomainTable, FifoOptions
from claim_check_ops.local import EmbeddedAws
from claim_check_ops.local.monitoring import monitored
from tests.support.browser import Browser
from tests.support.cloudformation import deploy_assembly
from tests.support.pages import DOCS

TENANTS = ("acme", "globex", "initech")
ROUNDS, ROUND_SECONDS = 66, 10
BAD_ROUNDS = range(24, 60)
"""These end a minute early, because the console warns if a dead letter arrives after it has read the list."""

CLOSED_ACCOUNT_ROUND = 42
PIPELINES = {
    "Orders": ("place_order", None),
    "Payments": ("book_payment", FifoOptions(on_poison="block")),
    "Invoices": ("count_invoices", None),
}

random = Random(7)


def synthesize(folder: Path) -> None:
    app = cdk.App(outdir=str(folder), context={"claim-check:local": "true"})
    stack = cdk.Stack(app, "Shop")
    table = DomainTable(stack, "Table").table
    for name, (handler, fifo) in PIPELINES.items():
        pipeline = ClaimCheckPipeline(
            stack,
            name,
            handler=f"shop.handlers:{handler}",
            handler_package=Path(__file__).parent / "shop",
            handler_environment={"SHOP_TABLE": table.table_name},
            fifo=fifo,
            max_concurrency=2,
        )
        pipeline.grant_handler_table(table, ["put"])
    app.synth()


def orders(round_: int) -> Iterator[Event]:
    """Yield a round's orders. Partway through, some arrive that the handler can't price."""
    for number in range(random.randint(2, 5)):
        tenant = random.choice(TENANTS)
        is_bad = round_ in BAD_ROUNDS and random.random() < 0.2
        is_free = is_bad and tenant == "initech"
        lines = [
            {
                "sku": f"SKU-{random.randrange(10**6):06}",
                "quantity": random.randint(1, 40),
                "cents": 0 if is_free else 1250,
            }
            for _ in range(int(10 ** random.uniform(1.5, 4.3)))
        ]
        order = {"currency": "CHF" if is_bad and not is_free else "EUR", "discount_cents": 500, "lines": lines}
        event_id = f"order-{48200 + 5 * round_ + number}"
        yield Event.json(order, event_type="OrderPlaced", tenant_id=tenant, message_id=event_id)


def payments(round_: int) -> Iterator[Event]:
    for number in range(random.randint(1, 3)):
        is_closed = round_ >= CLOSED_ACCOUNT_ROUND and round_ % 5 == number == 0
        yield Event.json(
            {"cents": random.randrange(100_000), "account_status": "closed" if is_closed else "open"},
            event_type="PaymentReceived",
            tenant_id="acme",
            message_id=f"payment-{9100 + 3 * round_ + number}",
            group_id="account-17" if is_closed else f"account-{random.randrange(20, 90)}",
        )


def invoices(round_: int) -> Iterator[Event]:
    if random.random() < 0.5:
        rows = "".join(f"{number},{random.randrange(100_000)}\n" for number in range(5000))
        yield Event(
            payload=f"invoice,cents\n{rows}".encode(),
            content_type="text/csv",
            event_type="InvoicesUploaded",
            tenant_id=random.choice(TENANTS),
            message_id=f"invoices-{round_}",
        )


def run_shop(aws: EmbeddedAws) -> None:
    sources = {"Orders": orders, "Payments": payments, "Invoices": invoices}
    producers = {name: Producer.from_stack("Shop", pipeline=name, boto3_session=aws.session) for name in sources}
    began = time.monotonic()
    for round_ in range(ROUNDS):
        for name, source in sources.items():
            for event in source(round_):
                producers[name].publish(event)
        time.sleep(max(0, began + (round_ + 1) * ROUND_SECONDS - time.monotonic()))


def follow(browser: Browser, link: str, until: str) -> None:
    browser.tab_to(link)
    browser.press_enter()
    browser.wait(f"document.readyState === 'complete' && document.body.innerText.includes({until!r})")


def save(browser: Browser, name: str, color_scheme: str, *, height: int) -> None:
    browser.prefer(color_scheme)
    browser.resize(1360, height)
    browser.evaluate("document.activeElement.blur(); scrollTo(0, 0)")
    (DOCS / "images" / f"{name}.png").write_bytes(browser.screenshot())


def photograph(browser: Browser, address: str) -> None:
    browser.open(address)
    browser.wait("document.querySelector('.dead polyline') !== null")
    browser.resize(1360, 400)
    save(browser, "status", "light", height=browser.evaluate("document.documentElement.scrollHeight"))

    follow(browser, "Shop/Orders", until="List ")
    follow(browser, "List", until="0 selected")
    for _ in range(2):
        browser.tab_to("Select order-")
        browser.press_space()
    save(browser, "dead-letters", "dark", height=750)


def main() -> None:
    with tempfile.TemporaryDirectory() as scratch, EmbeddedAws() as aws:
        assembly = Path(scratch) / "cdk.out"
        synthesize(assembly)
        deploy_assembly(aws, assembly)
        with monitored(aws) as address:
            run_shop(aws)
            with Browser(Path(scratch) / "profile") as browser:
                photograph(browser, address)


if __name__ == "__main__":
    main()

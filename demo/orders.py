"""The outbox scenario. Each order is stored together with a message, from which a consumer creates an invoice."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any, ClassVar, Final

from rich.filesize import decimal

from claim_check.dynamodb.client import from_dynamodb
from claim_check.outbox.items import outbox_row
from claim_check.outbox.rows import OutboxRow
from claim_check.spec import object_keys, tables
from claim_check_examples.orders import (
    INVOICE,
    MAX_CENTS,
    ORDER,
    ORDER_PLACED,
    PAYMENT_DUE,
    REMINDER,
    Order,
    order_key,
    total,
)
from claim_check_ops.local import EmbeddedAws
from demo.deployment import outputs_with
from demo.scenario import TENANT, Row, Scenario, Step
from demo.waiting import wait_until

ORDERS_TABLE: Final = "OrdersTableName"
"""The stack output that names the orders table."""

DESTINATION: Final = "invoices"

_SOON: Final = timedelta(seconds=3)


@dataclass(frozen=True, slots=True, kw_only=True)
class OrdersDeployment:
    """The deployed functions that place orders and sweep the outbox, and the tables that they use."""

    aws: EmbeddedAws
    place_function: str
    sweep_function: str
    orders: str
    outbox: str


def find_orders(aws: EmbeddedAws, outputs: Iterable[Mapping[str, str]]) -> OrdersDeployment:
    """Find the orders example among the deployed stacks.

    Raises:
        LookupError: It isn't deployed.
    """
    found = outputs_with(outputs, "PlaceOrderFunctionName")
    return OrdersDeployment(
        aws=aws,
        place_function=found["PlaceOrderFunctionName"],
        sweep_function=found["SweepFunctionName"],
        orders=found[ORDERS_TABLE],
        outbox=found["OutboxTableName"],
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Case:
    """An order, and the expected response each time it's placed. A rejected order gets no message or invoice."""

    name: str
    order: Order
    answers: tuple[str, ...] = ("placed now",)

    @property
    def is_refused(self) -> bool:
        """Whether the function is expected to reject the order."""
        return self.answers == ("refused",)

    @property
    def pay_by(self) -> float | None:
        """When the order's reminder is due, in epoch seconds, or None if it has none."""
        return datetime.fromisoformat(self.order["payBy"]).timestamp() if "payBy" in self.order else None


class Orders(Scenario):
    """The outbox demo, which places four sample orders and checks the outbox row and invoice for each order."""

    title: ClassVar[str] = "Orders"
    about: ClassVar[str] = "An outbox stores an order and its message together, or not at all. It can also delay one."
    columns: ClassVar[tuple[str, ...]] = (
        "order",
        "answers",
        "document",
        ">size",
        "outbox row",
        ">seconds",
        ">invoice",
        "reminder",
    )

    def __init__(self, deployment: OrdersDeployment) -> None:
        super().__init__()
        self._deployment = deployment
        self._placed: list[tuple[Case, tuple[str, ...]]] = []
        self._due: Case | None = None

    def phases(self) -> Iterator[Sequence[Step]]:
        """Place four sample orders, and then run the scheduled job that sends the outbox messages that are due.

        The first order is small, and its reminder is due in a few seconds. The second has a 180 KB note, and its
        reminder is due tomorrow. The third is placed twice, and the fourth is invalid.
        """
        now = datetime.now(UTC)
        small = self._order("small", cents=1_250)
        small["payBy"] = (now + _SOON).isoformat()
        long = self._order("long", cents=99)
        long["note"] = "wrap it. " * 20_000
        long["payBy"] = (now + timedelta(days=1)).isoformat()
        cases = [
            Case(name="small order", order=small),
            Case(name="long order", order=long),
            Case(name="placed twice", order=self._order("twice", cents=700), answers=("placed now", "placed before")),
            Case(name="refused order", order=self._order("refused", cents=MAX_CENTS + 1), answers=("refused",)),
        ]
        yield [(case.name, partial(self._place, case)) for case in cases]
        yield [("the reminder", partial(self._send_reminder, cases[0]))]

    def _order(self, name: str, *, cents: int) -> Order:
        return Order(
            tenantId=TENANT,
            orderId=f"{self.run_id}-{name}",
            customer=f"{self.run_id}-customer",
            lines=[{"sku": "tea", "count": 1, "cents": cents}],
            note="",
        )

    def _place(self, case: Case) -> None:
        answers = []
        for _ in case.answers:
            answer = self._deployment.aws.lambda_.invoke(
                FunctionName=self._deployment.place_function, Payload=json.dumps(case.order).encode()
            )
            document = json.loads(answer["Payload"].read())
            answers.append("refused" if answer.get("FunctionError") else f"placed {document['placed']}")
        self._placed.append((case, tuple(answers)))

    def look(self) -> list[Row]:
        """Read each order, its outbox row, and its invoice from DynamoDB, and return one result row per order."""
        return [self._outcome(case, answers) for case, answers in self._placed]

    def _outcome(self, case: Case, answers: tuple[str, ...]) -> Row:
        order = case.order
        row = self._outbox_row(ORDER_PLACED, order)
        invoice = self._item(self._deployment.orders, self._key(order, INVOICE))
        is_stored = self._item(self._deployment.orders, self._key(order, ORDER)) is not None
        cents = None if invoice is None else int(from_dynamodb(invoice)["cents"])
        is_sent = row is not None and row.state == "SENT"

        problems = []
        if answers != case.answers:
            problems.append("other answers")
        if is_stored is case.is_refused or (row is not None) is not is_stored:
            problems.append("order and message were not stored together")
        if row is not None and not is_sent:
            problems.append("not sent")
        expected = None if case.is_refused else total(order)
        if cents != expected:
            problems.append(f"invoice {cents}, expected {expected}")
        reminder = self._reminder(case)
        if reminder != self._expected_reminder(case):
            problems.append(f"reminder {reminder}")
        values = (
            ", ".join(answers),
            None if row is None else "inline" if row.payload_key is None else "claim",
            decimal(len(json.dumps(order))),
            row and row.state,
            row.updated_at - row.staged_at if row is not None and is_sent else None,
            None if cents is None else f"{cents / 100:,.2f}",
            reminder,
        )
        is_invoiced = cents is not None and is_sent
        is_settled = is_invoiced and reminder not in {"pending", "sent"}
        return Row(case.name, values, tuple(problems), settled=case.is_refused or is_settled)

    def _reminder(self, case: Case) -> str | None:
        """Return how far an order's reminder has come: ``written``, ``early``, or its outbox row's state."""
        if case.pay_by is None or (row := self._outbox_row(PAYMENT_DUE, case.order)) is None:
            return None
        if row.state != "SENT":
            return row.state.lower()
        if row.updated_at < case.pay_by:
            return "early"
        return "written" if self._item(self._deployment.orders, self._key(case.order, REMINDER)) else "sent"

    def _expected_reminder(self, case: Case) -> str | None:
        if case.pay_by is None:
            return None
        return "written" if case is self._due else "scheduled"

    def _send_reminder(self, case: Case) -> None:
        """Run the sweep until it has sent an order's reminder, instead of waiting a minute for its schedule."""

        def is_released() -> bool:
            self._sweep()
            return self._reminder(case) != "scheduled"

        self._due = case
        wait_until(is_released, what="the reminder to be due", interval=0.5)

    def _sweep(self) -> None:
        """Invoke the scheduled job that sends the outbox messages that are due, and check that none has failed."""
        answer = self._deployment.aws.lambda_.invoke(FunctionName=self._deployment.sweep_function, Payload=b"{}")
        swept = json.loads(answer["Payload"].read())
        if answer.get("FunctionError") or swept["failed"]:
            self.fail(f"the sweep found: {swept}")

    def _outbox_row(self, event_type: str, order: Order) -> OutboxRow | None:
        id_hash = object_keys.id_hash(f"{event_type}-{order['orderId']}")
        key = tables.outbox_key(destination=DESTINATION, tenant_id=TENANT, id_hash=id_hash)
        item = self._item(self._deployment.outbox, {"pk": {"S": key}})
        return None if item is None else outbox_row(from_dynamodb(item))

    @staticmethod
    def _key(order: Order, sort_key: str) -> dict[str, Any]:
        return {"pk": {"S": order_key(TENANT, order["orderId"])}, "sk": {"S": sort_key}}

    def _item(self, table: str, key: dict[str, Any]) -> dict[str, Any] | None:
        return self._deployment.aws.dynamodb.get_item(TableName=table, Key=key, ConsistentRead=True).get("Item")

"""The FIFO scenario: ordered transactions on several accounts, with a retried send, an overdraft, and a bad message."""

from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any, ClassVar, Final

from claim_check import Event
from claim_check.aws.wiring import producer
from claim_check.dynamodb.client import from_dynamodb
from claim_check.runtime import Runtime
from claim_check_examples.wallet import BALANCE, Balance, Movement, UnreadableMovement, account_key, apply
from demo.deployment import Deployment
from demo.scenario import TENANT, Row, Scenario, Step

_POISON: Final = "lots"
_SENT_TWICE: Final = ("savings", 1)
_MOVEMENTS: Final[dict[str, list[int | str]]] = {
    "salary": [250_000, -30_000, -12_550, 7_000],
    "savings": [10_000, 5_000, -15_001, -15_000],  # the third would overdraw
    "broken": [1_000, _POISON, 2_000, -500],
}


class Wallet(Scenario):
    """Sends the deposits and withdrawals, and checks each account's history and balance."""

    title: ClassVar[str] = "Wallet"
    about: ClassVar[str] = "Deposits and withdrawals on a FIFO queue. Each is applied once, in order per account."
    columns: ClassVar[tuple[str, ...]] = (
        "account",
        ">sent",
        ">in order",
        ">overdrafts",
        ">dead-lettered",
        ">balance",
    )

    def __init__(self, deployment: Deployment) -> None:
        super().__init__()
        self._deployment = deployment
        self._producer = producer(deployment.producer, clients=deployment.clients, runtime=Runtime())
        self._sent: dict[str, list[str]] = {name: [] for name in _MOVEMENTS}
        self._codes: dict[str, str] = {}

    def phases(self) -> Iterator[Sequence[Step]]:
        """Yield steps that send the accounts' transactions, alternating between accounts.

        One transaction is sent twice, as if the producer had received no response and retried.
        """
        steps = []
        for place in range(max(map(len, _MOVEMENTS.values()))):
            for account, amounts in _MOVEMENTS.items():
                if place < len(amounts):
                    step = (f"{account} {amounts[place]}", partial(self._send, account, place))
                    steps += [step] * (2 if (account, place) == _SENT_TWICE else 1)
        yield steps

    def _send(self, account: str, place: int) -> None:
        event = Event.json(
            {"account": self._name(account), "cents": _MOVEMENTS[account][place]},
            tenant_id=TENANT,
            event_type="MoneyMoved",
            message_id=f"{self._name(account)}-{place}",
            group_id=self._name(account),
        )
        self._sent[account].append(self._producer.publish(event).sqs_message_id)

    def look(self) -> list[Row]:
        """Compare each stored account with the expected result of the deposits and withdrawals that the demo sent."""
        idle = self._deployment.is_idle()
        self._codes |= self._deployment.dead_letter_codes()
        settled = idle and self._sent["broken"][_MOVEMENTS["broken"].index(_POISON)] in self._codes
        return [self._account(name, settled=settled) for name in _MOVEMENTS]

    def _account(self, name: str, *, settled: bool) -> Row:
        rows = self._rows(name)
        last = rows.pop(BALANCE, {})
        balance = Balance(int(last.get("cents", 0)), int(last.get("movements", 0)))
        applied = [(row["messageId"], int(row["cents"]), row["result"]) for _, row in sorted(rows.items())]
        codes = [self._codes[message_id] for message_id in dict.fromkeys(self._sent[name]) if message_id in self._codes]
        expected, expected_balance = self._expected(name)
        problems = []
        if applied != expected:
            problems.append("movements lost, repeated or out of order")
        if balance != expected_balance:
            problems.append(f"balance {balance.cents}, expected {expected_balance.cents}")
        if codes != [UnreadableMovement.code] * _MOVEMENTS[name].count(_POISON):
            problems.append(f"dead-lettered: {codes}")
        overdrafts = sum(result == "overdraft" for _, _, result in applied)
        values = (len(self._sent[name]), len(applied), overdrafts, len(codes), f"{balance.cents / 100:,.2f}")
        return Row(name, values, tuple(problems), settled)

    def _expected(self, name: str) -> tuple[list[tuple[str, int, str]], Balance]:
        balance, entries = Balance(), list[tuple[str, int, str]]()
        for place, amount in enumerate(_MOVEMENTS[name]):
            if isinstance(amount, int):
                balance, result = apply(balance, Movement(name, amount))
                entries.append((f"{self._name(name)}-{place}", amount, result))
        return entries, balance

    def _rows(self, name: str) -> dict[str, dict[str, Any]]:
        """Return an account's rows, keyed by their sort key."""
        answer = self._deployment.aws.dynamodb.query(
            TableName=self._deployment.table,
            KeyConditionExpression="pk = :pk",
            ExpressionAttributeValues={":pk": {"S": account_key(TENANT, self._name(name))}},
            ConsistentRead=True,
        )
        items = (from_dynamodb(item) for item in answer["Items"])
        return {item["sk"]: item for item in items}

    def _name(self, account: str) -> str:
        return f"{self.run_id}-{account}"

"""The sales scenario, in which a report's lines are committed to PostgreSQL together with its inbox row."""

import json
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any, ClassVar, Final
from urllib.parse import quote

import psycopg

from claim_check import Event
from claim_check.aws.wiring import producer
from claim_check.runtime import Runtime
from claim_check_examples.sales import TABLES
from claim_check_ops.local.postgres import SECRET
from demo.deployment import Deployment
from demo.sales_correction import Correction
from demo.sales_history import History
from demo.scenario import TENANT, Row, Scenario, Step

_TWICE, _REFUSED = "sent twice", "last line refused"
_EXPECTED: Final = {_TWICE: (2, "completed", 1, 1000), _REFUSED: (1, "dead-lettered", 0, 0)}
"""For each report: how often it's sent, its job's status, and how many reports and lines are stored."""

_STORED: Final = b"""
SELECT (SELECT status FROM claim_check.job WHERE message_id = %(shop)s), count(DISTINCT report.id), count(sale.report)
FROM report LEFT JOIN sale ON sale.report = report.id WHERE shop = %(shop)s
"""


class Sales(Scenario):
    """Sends the sales reports and history files, and checks the rows in PostgreSQL."""

    title: ClassVar[str] = "Sales"
    about: ClassVar[str] = (
        "Sales reports in PostgreSQL. Each is stored once with all its lines, or not at all. "
        "A gzipped history with bad rows is dropped into a bucket and loaded in batches. The load loses its "
        "connection, resumes, and ends with the exact totals and rejected rows. Another history fails at line 2,500, "
        "and the shop finishes its load by uploading a correction under the same name."
    )
    columns: ClassVar[tuple[str, ...]] = (
        "report",
        ">sent",
        "job",
        ">reports stored",
        ">lines stored",
        ">rejected",
        ">resumed after",
        ">total",
    )

    def __init__(self, deployment: Deployment) -> None:
        super().__init__()
        self._deployment = deployment
        self._producer = producer(deployment.producer, clients=deployment.clients, runtime=Runtime())
        self._sent: dict[str, int] = {}
        self._database_url = _database_url(deployment)
        self._history = History(self._shop("history"), deployment, database_url=self._database_url)
        self._correction = Correction(self._shop("corrected"), deployment, database_url=self._database_url)

    def phases(self) -> Iterator[Sequence[Step]]:
        """Yield the demo's steps, which send sales reports and upload files of past sales.

        The steps are:

        1. Send the same report twice.
        2. Send a report with an invalid last line, so that the handler fails after its first SQL statement.
        3. Upload a file of past sales, and interrupt its load.
        4. Upload a broken file of past sales, and then upload the corrected file.
        """
        with self._connect() as connection:
            connection.execute(TABLES)
        for name in (_TWICE, _TWICE, _REFUSED):
            yield [(name, partial(self._send, name))]
        yield [("history", self._history.drop_and_interrupt)]
        yield [("correction", self._correction.upload_twice)]

    def _send(self, name: str) -> None:
        lines = ["article,cents"] + ["tea,250"] * 999 + ["milk,-100" if name == _REFUSED else "milk,100"]
        event = Event(
            "SalesReported",
            tenant_id=TENANT,
            message_id=self._shop(name),
            payload="\n".join(lines).encode(),
            content_type="text/csv",
            domain_ref={"shop": self._shop(name)},
        )
        self._producer.publish(event)
        self._sent[name] = self._sent.get(name, 0) + 1

    def look(self) -> list[Row]:
        """Read each report's outcome from its job status and its rows."""
        idle = self._deployment.is_idle()
        reports = [self._outcome(name, settled=idle) for name in self._sent]
        return [*reports, *self._history.look(settled=idle), *self._correction.look(settled=idle)]

    def _outcome(self, name: str, *, settled: bool) -> Row:
        with self._connect() as connection:
            [stored] = connection.execute(_STORED, {"shop": self._shop(name)}).fetchall()
        values = (self._sent[name], *stored)
        problems = () if values == _EXPECTED[name] else (f"expected: {_EXPECTED[name]}",)
        return Row(name, (*values, None, None, None), problems, settled)

    def _shop(self, name: str) -> str:
        return f"{self.run_id}-{name.replace(' ', '-')}"

    def _connect(self) -> psycopg.Connection[Any]:
        return psycopg.connect(self._database_url)


def _database_url(deployment: Deployment) -> str:
    found = deployment.aws.client("secretsmanager").get_secret_value(SecretId=SECRET)
    secret = json.loads(found["SecretString"])
    return f"postgresql://{secret['username']}@/{secret['dbname']}?host={quote(secret['host'])}"

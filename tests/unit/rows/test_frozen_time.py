"""`rows()` reads dates whether or not a test freezes the time. Each order of tests needs a process of its own."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

PROGRAM = """
import contextlib, dataclasses, sys
from datetime import date, datetime

import pydantic
from freezegun import freeze_time

from claim_check import FileFormat
from claim_check.testing import run

@dataclasses.dataclass
class Plain:
    due: date
    paid: datetime

@dataclasses.dataclass
class Late:
    due: "date"
    paid: "datetime | None"

class Validated(pydantic.BaseModel):
    due: date
    paid: datetime

class Constrained(pydantic.BaseModel):
    due: date = pydantic.Field(gt=date(2000, 1, 1))
    paid: pydantic.AwareDatetime

def check(model, content, file_format=None):
    def handle(message, tx):
        tx.load(message.rows(model, format=file_format), lambda batch, tx: rows.extend(batch))

    rows = []
    result = run(handle, content, max_attempts=1)
    assert {f"{row.due} {row.paid}" for row in rows} == {"2020-02-01 1970-01-02 00:00:00+00:00"}, result.error

for state in sys.argv[1:]:
    with freeze_time("2027-03-01") if state == "frozen" else contextlib.nullcontext():
        for model in (Plain, Late, Validated, Constrained):
            check(model, b"due,paid\\n01.02.2020,02.01.1970 00:00Z\\n", FileFormat(date_format="%d.%m.%Y"))
            check(model, b"due,paid\\n2020-02-01,1970-01-02T00:00Z\\n")
        for model in (Validated, Constrained):
            check(model, b'{"due": "2020-02-01", "paid": 86400}')
"""


@pytest.mark.parametrize("order", ["frozen running frozen", "running frozen running"])
def test_dates_are_read_in_any_order_of_tests(order):
    done = subprocess.run([sys.executable, "-c", PROGRAM, *order.split()], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr

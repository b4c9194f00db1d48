"""A file fails in the middle of its load. The commands that ``status`` and ``dlq list`` suggest load each row once."""

import re
import shlex
from pathlib import Path

import pytest

from claim_check import Event
from tests.support.deployed import run_command

pytestmark = pytest.mark.integration

ROWS = 3000
BAD_ROW = 1471


def orders(changed):
    lines = [f"{number},{changed.get(number, number)}" for number in range(1, ROWS + 1)]
    return "\n".join(["id,amount", *lines]).encode()


def test_correcting_a_partly_loaded_file_loads_each_row_once(shop):
    def run(command, *more, code=0):
        done = run_command(shop.aws, *shlex.split(command)[1:], *more)
        assert done.returncode == code, done.stdout + done.stderr
        print(f"$ {command}", *more, f"\n{done.stdout}")  # noqa: T201 - pytest shows the story if the drill fails
        return done.stdout

    def suggested_replacement():
        (finding,) = [one for one in shop.status()["findings"] if "dlq list" in (one["command"] or "")]
        listed = run(finding["command"])
        assert "would load them twice" in listed
        (command,) = re.findall(r"^ +(claim-check dlq replace .*)$", listed, re.MULTILINE)
        return command.replace("FILE", "orders.csv")

    shop.deploy("loads")
    broken = Event(
        "Orders", tenant_id="acme", message_id="march", payload=orders({BAD_ROW: "n/a"}), content_type="text/csv"
    )
    shop.publish(broken)
    shop.settle()
    partly_loaded = shop.applied()
    assert partly_loaded["rows"] == BAD_ROW - 1

    Path("orders.csv").write_bytes(orders({7: 0}))
    assert "does not begin with the 1,470 items" in run(suggested_replacement(), "--go", code=1)
    assert shop.applied() == partly_loaded

    Path("orders.csv").write_bytes(orders({}))
    command = suggested_replacement()
    assert "add --go" in run(command)
    assert "the event is completed" in run(command, "--go")

    shop.publish(broken)  # its publisher retries
    shop.settle()
    assert shop.applied() == {"rows": ROWS, "amount": sum(range(ROWS + 1))}
    assert shop.status()["healthy"]
    assert "ERASED" not in run("claim-check find --tenant acme --since 1h")

    run("claim-check erase --tenant acme --id march --go")
    assert "Contents" not in shop.aws.s3.list_objects_v2(Bucket=shop.variables("orders")["CLAIM_CHECK_BUCKET"])

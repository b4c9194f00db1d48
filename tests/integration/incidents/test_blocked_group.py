"""A message blocks its FIFO group. With ``status`` and the runbook, it is reproduced, skipped, and processed later."""

import json
import re
import secrets
import shlex
from pathlib import Path

import pytest

from claim_check import Event
from claim_check.testing import run_exported
from tests.integration.incidents.shop import defective
from tests.support.deployed import run_command
from tests.support.runbook import commands
from tests.support.shop import order
from tests.support.waiting import wait_until

pytestmark = pytest.mark.integration

RUNBOOK_SECTION = "A FIFO group is blocked"
WHITESPACE = (b" \n\t" * 86)[:256]
"""A table that translates each byte to white space."""


def suggested(name, output):
    (command,) = re.findall(rf"^ +(claim-check {name} .*)$", output, re.MULTILINE)
    return command


def blocked(shop):
    shop.wait_for_failure("payments")
    status = shop.status()
    found = [one for one in status["findings"] if "1 message group is blocked" in one["what"]]
    assert not found or (status["healthy"], status["components"][0]["name"]) == (False, "shop/payments")
    assert {one["about"] for one in found} <= {"shop/payments"}
    return found


def from_runbook(part):
    (command,) = commands(RUNBOOK_SECTION, part)
    return f"{command.replace(' ID ', ' head ')} --consumer payments"


def test_the_suggested_cli_commands_resolve_a_message_that_blocks_its_fifo_group(large_shop):
    shop = large_shop

    def run(command, *more):
        done = run_command(shop.aws, *shlex.split(command)[1:], *more)
        print(f"$ {command}", *more, f"\n{done.stdout}{done.stderr}")  # noqa: T201 - the story, if the drill fails
        assert done.returncode == 0
        return done.stdout + done.stderr

    shop.deploy("defective", to="payments")
    payload = b'"no price"' + secrets.token_bytes(150_000).translate(WHITESPACE)  # a claim
    head = Event(
        "OrderPlaced",
        tenant_id="acme",
        message_id="head",
        group_id="ann",
        payload=payload,
        content_type="application/json",
    )
    shop.publish(head, order("behind", group_id="ann"), order("other", group_id="bob"), to="payments")
    (finding,) = wait_until(lambda: blocked(shop), what="the finding", interval=0.5)

    with shop.between_attempts("payments"):
        listed = run(finding["command"])
        run(suggested("dlq export", listed).replace("FOLDER", "blocking"))
        assert Path("blocking/payload").read_bytes() == payload
        with pytest.raises(KeyError):
            run_exported(defective, "blocking")
        assert "behind" not in shop.applied()
        assert "head" in run(from_runbook("Check"))
        run(suggested("inbox skip", listed))
        skipped = run(from_runbook("Fix"))
        assert "keeps a copy of the message until" in skipped
    shop.settle("payments")
    assert shop.applied() == {"behind": 1, "other": 1}

    run(suggested("dlq export", skipped).replace("FOLDER", "skipped"))
    assert Path("skipped/payload").read_bytes() == payload
    shop.deploy("handle", to="payments")
    run(suggested("inbox rerun", skipped), "--go")
    assert shop.applied() == {"head": 1, "behind": 1, "other": 1}
    assert shop.status()["healthy"]

    # The publisher reuses an ID for other content, so the message is rejected before it has a row.
    reused = order("behind", "other content", group_id="cy")
    shop.publish(reused, order("last", group_id="cy"), to="payments")
    (finding,) = wait_until(lambda: blocked(shop), what="the finding", interval=0.5)
    assert "Conflict" in json.dumps(finding)
    with shop.between_attempts("payments"):
        listed = run(finding["command"])
        run(suggested("dlq export", listed).replace("FOLDER", "conflicting"))
        assert json.loads(Path("conflicting/payload").read_bytes()) == "other content"
        skipped = run(suggested("inbox skip", listed), "--go")
    shop.settle("payments")
    assert shop.applied() == {"head": 1, "behind": 1, "other": 1, "last": 1}
    assert shop.status()["healthy"]

    export = suggested("dlq export", skipped)
    run(export.replace("FOLDER", "kept"))
    run("claim-check erase --tenant acme --id behind --go")
    assert run_command(shop.aws, *shlex.split(export)[1:]).returncode == 1

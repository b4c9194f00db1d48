"""A message blocks its FIFO group. From what ``status`` suggests, it is reproduced, skipped, and processed later."""

import json
import re
import secrets
import shlex
from pathlib import Path

import pytest

from claim_check import Event
from claim_check.settings import ConsumerSettings
from claim_check.testing import run_exported
from demo.waiting import wait_until
from tests.incidents.shop import defective
from tests.support.deployed import run_command
from tests.support.shop import order

pytestmark = pytest.mark.integration


def test_the_blocked_group(shop):
    def run(command, *more):
        done = run_command(shop.aws, *shlex.split(command)[1:], *more)
        print(f"$ {command}", *more, f"\n{done.stdout}{done.stderr}")  # noqa: T201 - the story, if the drill fails
        assert done.returncode == 0
        return done.stdout + done.stderr

    def suggested(name, output):
        (command,) = re.findall(rf"^ +(claim-check {name} .*)$", output, re.MULTILINE)
        return command

    def deploy(handler):
        changed = ConsumerSettings.to_environment(handler=f"shop:{handler}", max_attempts=1)
        shop.aws.lambda_.update_function_configuration(
            FunctionName=shop.function("payments"), Environment={"Variables": shop.variables("payments") | changed}
        )

    def blocked():
        return [one for one in shop.status()["findings"] if "1 message group is blocked" in json.dumps(one)]

    deploy("defective")
    payload = b'"no price"' + bytes(secrets.choice(b" \n\t") for _ in range(150_000))  # a claim
    head = Event(
        "OrderPlaced",
        tenant_id="acme",
        message_id="head",
        group_id="ann",
        payload=payload,
        content_type="application/json",
    )
    shop.publish(head, order("behind", group_id="ann"), order("other", group_id="bob"), to="payments")
    (finding,) = wait_until(blocked, what="the finding", interval=0.5)

    with shop.between_attempts("payments"):
        listed = run(finding["command"])
        run(suggested("dlq export", listed).replace("FOLDER", "blocking"))
        assert Path("blocking/payload").read_bytes() == payload
        with pytest.raises(KeyError):
            run_exported(defective, "blocking")
        assert "behind" not in shop.applied()
        skipped = run(suggested("inbox skip", listed), "--go")
        assert "keeps a copy of the message until" in skipped
    shop.settle("payments")
    assert shop.applied() == {"behind": 1, "other": 1}

    run(suggested("dlq export", skipped).replace("FOLDER", "skipped"))
    assert Path("skipped/payload").read_bytes() == payload
    deploy("handle")
    run(suggested("inbox rerun", skipped), "--go")
    assert shop.applied() == {"head": 1, "behind": 1, "other": 1}
    assert shop.status()["healthy"]

    # The publisher reuses an ID for other content, so the message is rejected before it has a row.
    reused = order("behind", "other content", group_id="cy")
    shop.publish(reused, order("last", group_id="cy"), to="payments")
    (finding,) = wait_until(blocked, what="the finding", interval=0.5)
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

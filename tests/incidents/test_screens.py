"""What an operator sees: in a terminal of 80 columns, and in a browser that is used with the keyboard only.

``CLAIM_CHECK_SCREENSHOTS=1`` writes the pictures of the documentation.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import urllib3

from claim_check.settings import IngestSettings
from claim_check_ops.local.monitoring import monitored
from claim_check_ops.ui.server import serve
from demo.waiting import wait_until
from tests.support.browser import Browser
from tests.support.deployed import run_command
from tests.support.pages import DOCS
from tests.support.shop import Shop, order

pytestmark = pytest.mark.integration

HOSTILE = "<img/src=x/onerror=alert(1)>'\"&"
COMMANDS = (
    "status",
    "dlq list --consumer orders --messages",
    "dlq redrive --consumer orders",
    "dlq show 3f2b8c1e-7d4a-4f6b-9c3e-1a2b3c4d5e6f --consumer orders --details",
    "inbox list --consumer orders",
    "inbox list",
    "erase --tenant acme",
)
IN_ONE_PROCESS = f"""
from claim_check_ops.cli import app
for line in {COMMANDS}:
    app(line.split(), standalone_mode=False)
input("THE END")
"""


@pytest.mark.skipif(shutil.which("tmux") is None, reason="tmux is not installed")
def test_no_word_is_folded_in_a_terminal_of_80_columns(shop: Shop) -> None:
    def tmux(*arguments: str) -> str:
        command = ["tmux", "-S", "socket", "-f", os.devnull, "-u", *arguments]
        return subprocess.check_output(command, env=shop.aws.process_environment(), text=True)  # noqa: S603 - ours

    event = COMMANDS[3].split()[2]
    shop.publish(order(event, "cancelled", sensitive=True))
    shop.settle()
    shop.aws.sqs.send_message(
        QueueUrl=shop.variables("filesIngester")[IngestSettings.variable("dlq_url")], MessageBody="{}"
    )
    tmux("new-session", "-d", "-x", "80", "-y", "400", sys.executable, "-c", IN_ONE_PROCESS)
    try:
        wait_until(lambda: "THE END" in tmux("capture-pane", "-p"), what="the commands", interval=1)
        screen, unfolded = tmux("capture-pane", "-p"), tmux("capture-pane", "-p", "-J")
    finally:
        tmux("kill-server")
    assert screen.startswith("unhealthy: ingest shop/files, consumer shop/orders")
    assert [word for word in set(unfolded.split()) - set(screen.split()) if len(word) < 72] == []
    assert screen.split().count(event) >= 4
    assert "claim-check dlq list --consumer shop/orders" in screen
    assert "…" not in screen


class Operator(Browser):
    """Checks each page that is reached."""

    def reach(self, text: str) -> str:
        """Wait for a page with a text; returns all of its text."""
        self.wait(f"document.readyState === 'complete' && document.body.innerText.includes({json.dumps(text)})")
        assert self.unnamed() == []
        assert self.evaluate("document.images.length") == 0
        assert self.evaluate("performance.getEntriesByType('resource').every(one => one.name.startsWith(origin))")
        assert "payloads/tenants" not in self.evaluate("document.body.innerHTML")
        return str(self.evaluate("document.body.innerText"))

    def choose(self, control: str, then: str, *, typed: str = "") -> str:
        """Follow a link, or send a form."""
        self.tab_to(control)
        if typed:
            self.type(typed)
        self.press_enter()
        return self.reach(then)

    def picture(self, name: str, color_scheme: str) -> str:
        """Look at the page in a color scheme; returns its background."""
        self.prefer(color_scheme)
        if os.environ.get("CLAIM_CHECK_SCREENSHOTS"):
            (DOCS / "images" / f"{name}.png").write_bytes(self.screenshot())
        return str(self.evaluate("getComputedStyle(document.body).backgroundColor"))


@pytest.fixture
def operator(tmp_path: Path) -> Iterator[Operator]:
    with Operator(tmp_path / "profile") as made:
        yield made


def test_an_incident_is_solved_in_the_browser(shop: Shop, operator: Operator) -> None:
    shop.deploy("defective")
    shop.publish(*(order(f"order-{at}", "no price" if at < 12 else "fine", sensitive=True) for at in range(20)))
    shop.publish(order("order-77", "cancelled"))
    shop.publish(order(HOSTILE, "cancelled", group_id="ann"), to="payments")
    shop.settle()
    with monitored(shop.aws) as address:
        operator.open(address)
        operator.wait("document.querySelector('.dead polyline') !== null")  # after a refresh
        assert "ALARM" not in operator.reach("dead-lettered messages: 13")
        assert operator.picture("status", "light") == "rgb(255, 255, 255)"
        operator.choose("shop/orders", "12 HandlerFailed builtins.KeyError at __init__.py:")
        assert operator.picture("dead-letters", "dark") == "rgb(20, 24, 31)"
        wait_until(lambda: "group is blocked" in str(shop.status()), what="the failed payment", interval=1)
        shop.aws.lambda_.update_event_source_mapping(UUID=shop.mapping("payments"), Enabled=False)  # no more attempts

        assert re.search(r"log\s+Cancelled\s+shop.Cancelled at", operator.choose("order-77", "History"))
        operator.choose("Reason", "Its copy and your reason", typed=HOSTILE)
        (copy,) = (json.loads(one.read_text()) for one in Path().glob("deleted-*.jsonl"))
        assert (copy["note"], json.loads(copy["body"])["messageId"]) == (HOSTILE, "order-77")

        def redrive(rate: str, until: str) -> str:
            operator.choose("Consumer", "Examples")
            operator.choose("Preview", "policies of the consumer's role")
            text = operator.choose("Messages per second", f"at {rate} messages/s", typed=rate)
            operator.choose("Start", until)
            return str(re.findall(r"claim-check --local (dlq redrive .*)", text)[0])

        redrive("5", "failed: HandlerFailed. Fix the cause first")
        shop.settle()
        shop.deploy("handle")
        command = redrive("0.01", "1 of 12 messages were sent")
        assert "running: redrive" in str(shop.status()["findings"])
        operator.choose("Stop", "Stopped: requested by")
        assert "11 messages with" in run_command(shop.aws, *shlex.split(command), "--dry-run").stdout
        redrive("100", "The redrive has succeeded")
        assert shop.applied() == {f"order-{at}": 1 for at in range(20)}

        operator.choose("Status", "Dead-lettered")
        operator.choose("shop/payments", "has no dead-letter queue")
        operator.choose(HOSTILE, "If you skip")
        operator.choose("Reason", "Skipped", typed=HOSTILE)
        shown = run_command(shop.aws, "inbox", "show", HOSTILE, "--tenant", "acme", "--consumer", "payments", "--json")
        (row,) = json.loads(shown.stdout)["rows"]
        assert (row["state"], row["lastMessage"].endswith(HOSTILE)) == ("COMPLETED", True)


def test_only_its_own_pages_can_use_the_server() -> None:
    with serve() as address, urllib3.PoolManager() as http:
        origin, style = address.rsplit("/", 2)[0], f"{address}static/page.css"
        assert "default-src 'self'" in http.request("GET", style).headers["Content-Security-Policy"]
        assert http.request("GET", style).status == 200
        assert http.request("GET", f"{origin}/static/page.css").status == 403
        assert http.request("GET", f"{origin}/guessed/").status == 403
        assert http.request("GET", style, headers={"Host": "rebound.example"}).status == 400
        for action in ("redrive", "stop", "skip", "delete"):
            assert http.request("GET", address + action).status == 405
            for headers in ({}, {"Origin": "null"}, {"Origin": "http://127.0.0.1:1"}):
                assert http.request("POST", address + action, headers=headers).status == 403

"""Incidents that raise no error: files that lose their route, a purged queue, and an event that reuses an ID."""

import json
import re
import shlex
import time

import pytest
from aws_cdk import aws_s3 as s3

from claim_check_cdk import ClaimCheckPipeline
from claim_check_ops.local.monitoring import QueueMetrics
from tests.integration.incidents.conftest import CODE, deployed
from tests.support.deployed import run_command
from tests.support.shop import order

pytestmark = pytest.mark.integration

DROPS = "partner-drops"


def add_two_partners(stack):
    orders = ClaimCheckPipeline(stack, "orders", handler="shop:handle", **CODE)
    drops = s3.Bucket(stack, "drops", bucket_name=DROPS)
    orders.load_from(drops, tenant_id="acme", prefix="acme/", suffix=".json", once_per="name")
    orders.load_from(drops, tenant_id="globex", prefix="globex/", once_per="name")


@pytest.fixture
def partners(once_for_all):
    with deployed(once_for_all, "shop", add_two_partners) as made:
        yield made


def run(shop, line, *, code=0):
    done = run_command(shop.aws, *shlex.split(line.removeprefix("claim-check ")))
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout


def problems(shop):
    return [(one["what"], one["command"]) for one in shop.status()["findings"] if one["severity"] == "problem"]


def test_the_status_command_reports_broken_eventbridge_routing_for_uploaded_files(partners):
    events = partners.aws.session.client("events")
    (rule,) = (rule for rule in events.list_rules()["Rules"] if DROPS in rule.get("EventPattern", ""))
    name = rule["Name"]
    assert partners.status()["findings"] == []
    passed = json.loads(run(partners, "verify shop --json"))
    assert [f"the route from s3://{DROPS}" in reason for reason in passed["not_tested"]] == [True]

    events.disable_rule(Name=name)
    disabled = f"files of acme, globex in s3://{DROPS} don't arrive: their EventBridge rule is disabled"
    assert problems(partners) == [(disabled, f"aws events enable-rule --name {name}")]
    failed = json.loads(run(partners, "verify shop --json", code=1))
    assert [check["found"] for check in failed["checks"] if check["found"] != check["expected"]] == [
        f"{disabled}. Fix: aws events enable-rule --name {name}"
    ]

    partners.aws.s3.put_object(Bucket=DROPS, Key="acme/missed.json", Body=b'"fine"')
    (catch_up,) = (one["command"] for one in partners.status()["findings"] if one["severity"] == "note")
    events.enable_rule(Name=name)
    run(partners, f"{catch_up} --go")
    partners.settle()
    assert (list(partners.applied().values()), problems(partners)) == ([1], [])

    events.remove_targets(Rule=name, Ids=["Target"])
    partners.aws.s3.put_bucket_notification_configuration(Bucket=DROPS, NotificationConfiguration={})
    bucket, missing = (what for what, _ in problems(partners))
    assert "the bucket sends no events to EventBridge" in bucket
    assert missing.startswith("no EventBridge rule sends files of acme, globex")


def test_status_reports_a_purged_queue_until_the_event_is_published_again(shop, monkeypatch):
    shop.deploy("defective", max_attempts=50)
    shop.publish(order("o-1", "no price"))
    shop.wait_for_failure("orders")
    shop.pause("orders")
    shop.aws.sqs.purge_queue(QueueUrl=shop.variables("orders")["CLAIM_CHECK_QUEUE_URL"])
    shop.aws.lambda_.update_event_source_mapping(UUID=shop.mapping("orders"), Enabled=True)
    QueueMetrics(shop.aws).emit()
    assert problems(shop) == [], "SQS may not count the message yet"

    real_time = time.time
    with monkeypatch.context() as later:
        later.setattr(time, "time", lambda: real_time() + 300)
        ((what, command),) = problems(shop)
    assert what.startswith("1 unfinished event has no message left in the queue")
    assert "o-1" in run(shop, command)

    shop.deploy("handle", max_attempts=50)
    shop.publish(order("o-1", "no price"))
    shop.settle()
    assert (shop.applied(), shop.status()["findings"]) == ({"o-1": 1}, [])


def test_dlq_show_explains_how_to_fix_an_event_that_reuses_an_id(shop, tmp_path):
    for content in ("first", "second"):
        shop.publish(order("o-1", content))
        shop.settle()
    shown = run(shop, "dlq show o-1")
    assert "publish it under a new ID" in " ".join(shown.split())
    export, delete = re.findall(r"^ +(claim-check .*)$", shown, re.MULTILINE)
    run(shop, export)
    shop.publish(order("o-2", json.loads((tmp_path / "FOLDER" / "payload").read_text())))
    shop.settle()
    run(shop, delete)
    assert problems(shop), "the suggested command is a dry run"
    run(shop, f"{delete} --note reused --go")
    assert (shop.applied(), problems(shop)) == ({"o-1": 1, "o-2": 1}, [])

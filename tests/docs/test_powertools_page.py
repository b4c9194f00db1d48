"""The guide from Powertools' batch processor to a pipeline, step by step on the emulator."""

import json
import shutil
from pathlib import Path

import pytest

from claim_check_cdk.packaging.bundling import bundle
from claim_check_ops.shell.aws import event_source_mappings, get_queue
from tests.support.cloudformation import deploy_assembly
from tests.support.pages import DOCS, EXAMPLES, run_app
from tests.support.settling import settle

pytestmark = [pytest.mark.integration, pytest.mark.slow]

EVENT_SOURCE = "function.add_event_source(SqsEventSource(queue, report_batch_item_failures=True))"


def assembly_of(example: str, folder: Path, *, without: str = "") -> Path:
    """Synthesize a copy of an example. The old function has Powertools in its folder; the new one needs the layer."""
    project = shutil.copytree(EXAMPLES / example, folder / "project")
    if example == "powertools_before":
        library = shutil.ignore_patterns("claim_check")
        shutil.copytree(bundle().path, project / "orders", ignore=library, dirs_exist_ok=True)
    source = (project / "app.py").read_text()
    assert without in source
    (project / "app.py").write_text(source.replace(without, ""))
    names = run_app(project / "app.py", folder / "cdk.out")
    warnings = [entry.data for part in names["stack"].node.find_all() for entry in part.node.metadata]
    assert [warning for warning in warnings if "[ack: claim-check:" in str(warning)] == []
    return folder / "cdk.out"


def test_the_old_producer_keeps_sending_and_each_order_counts_once(embedded_aws, tmp_path) -> None:
    aws = embedded_aws
    deploy_assembly(aws, assembly_of("powertools_before", tmp_path / "before"))
    [queue_url] = [url for url in aws.sqs.list_queues()["QueueUrls"] if "Dlq" not in url]
    [table] = aws.dynamodb.list_tables()["TableNames"]

    def send(order_id: str, cents: int) -> None:
        order = {"orderId": order_id, "customer": "ada", "cents": cents}
        aws.sqs.send_message(QueueUrl=queue_url, MessageBody=json.dumps(order))

    def total_when_the_queue_is_empty() -> int:
        settle(aws, queue_url)
        return int(aws.dynamodb.get_item(TableName=table, Key={"customer": {"S": "ada"}})["Item"]["cents"]["N"])

    send("order-1", 1)
    send("order-1", 1)
    assert total_when_the_queue_is_empty() == 2, "the batch processor counts a duplicate"

    assert EVENT_SOURCE in (DOCS / "guides" / "from-powertools.md").read_text()
    deploy_assembly(aws, assembly_of("powertools_before", tmp_path / "paused", without=EVENT_SOURCE))
    assert list(event_source_mappings(aws.lambda_)) == []
    send("order-2", 10)
    send("order-2", 10)

    deploy_assembly(aws, assembly_of("powertools_after", tmp_path / "after"))
    [function] = aws.lambda_.list_functions()["Functions"]
    assert function["Environment"]["Variables"]["POWERTOOLS_TRACER_CAPTURE_RESPONSE"] == "false"
    assert total_when_the_queue_is_empty() == 12  # a duplicate that meets a running attempt would wait for its lease
    send("order-3", 100)
    send("order-2", 10)
    assert total_when_the_queue_is_empty() == 112
    assert [get_queue(aws.sqs, url).total for url in aws.sqs.list_queues()["QueueUrls"]] == [0, 0]

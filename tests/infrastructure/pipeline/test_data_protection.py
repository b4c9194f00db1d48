"""The retention periods and protections on the security page match a synthesized pipeline."""

from __future__ import annotations

import re
from typing import Final

import pytest
from aws_cdk import RemovalPolicies
from aws_cdk.assertions import Template

from claim_check.settings import ConsumerSettings
from claim_check.webhooks.handler import HISTORY_SECONDS
from claim_check_cdk import ArchiveOptions, ClaimCheckPipeline, DlqMonitor, DomainTable
from tests.support.templates import PROJECT, Properties, make_stack, resources

pytestmark = pytest.mark.slow

PAGE: Final = PROJECT / "docs" / "deploy" / "security.md"
DAY: Final = 86_400


def test_the_documented_retention_periods_match_the_constructs() -> None:
    stack = make_stack()
    handler = "claim_check.handlers:consumer"
    ClaimCheckPipeline(stack, "Pipeline", handler=handler, alarms=False)
    archived = ClaimCheckPipeline(stack, "Archived", handler=handler, alarms=False)
    DlqMonitor(stack, "Archive", queue=archived.queue, consumer_name="Archived", archive=ArchiveOptions())
    template = Template.from_stack(stack)

    def one(kind: str, name: str) -> Properties:
        (found,) = (one for key, one in resources(template, kind).items() if re.fullmatch(f"{name}[0-9A-F]{{8}}", key))
        return found

    payloads, direct, unfinished = one("AWS::S3::Bucket", "PipelineBucket")["LifecycleConfiguration"]["Rules"]
    archive = one("AWS::S3::Bucket", "ArchiveBucket")["LifecycleConfiguration"]["Rules"]
    variables = one("AWS::Lambda::Function", "PipelineConsumer.*")["Environment"]["Variables"]
    (logs,) = {one["RetentionInDays"] for one in resources(template, "AWS::Logs::LogGroup").values()}
    expected = {
        "payloads": payloads["ExpirationInDays"],
        "direct": direct["ExpirationInDays"],
        "unfinished": unfinished["AbortIncompleteMultipartUpload"]["DaysAfterInitiation"],
        "messages": one("AWS::SQS::Queue", "PipelineQueue")["MessageRetentionPeriod"] // DAY,
        "dead-lettered": one("AWS::SQS::Queue", "PipelineQueueDeadLetterQueue")["MessageRetentionPeriod"] // DAY,
        "archived": max(rule.get("ExpirationInDays", 0) for rule in archive),
        "inbox": int(variables[ConsumerSettings.variable("inbox_ttl_seconds")]) // DAY,
        "logs": logs,
        "responses": HISTORY_SECONDS // DAY,
    }
    rows = re.findall(r"^\| ([\w-]+).*\| (\d+) days?[^|]*\|$", PAGE.read_text(), re.MULTILINE)
    assert {name.lower(): int(days) for name, days in rows} == expected | {"backups": 35}


def test_only_the_default_removal_policy_gives_a_table_deletion_protection() -> None:
    stack = make_stack()
    DomainTable(stack, "ByDefault")
    RemovalPolicies.of(DomainTable(stack, "ExceptOnCreate")).retain_on_update_or_delete()
    tables = Template.from_stack(stack).find_resources("AWS::DynamoDB::Table").values()

    protection = {table["DeletionPolicy"]: table["Properties"]["DeletionProtectionEnabled"] for table in tables}
    assert protection == {"Retain": True, "RetainExceptOnCreate": False}
    (row,) = re.findall(r"^\| Tables \|.*", PAGE.read_text(encoding="utf-8"), re.MULTILINE)
    assert "`retain_on_update_or_delete()`" in row

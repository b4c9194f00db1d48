"""The table of cdk-nag's compliance packs on the security page."""

import re
import runpy
from collections import defaultdict
from functools import partial

import aws_cdk as cdk
import cdk_nag
from aws_cdk import aws_backup as backup
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_logs as logs
from aws_cdk.assertions import Template

from claim_check_cdk import AccessLogBucket, AlarmTopic, ClaimCheckPipeline, PayloadBucket
from tests.support.pages import DOCS, EXAMPLES
from tests.support.templates import findings, imported_vpc

PACKS = {"HIPAA": cdk_nag.HIPAASecurityChecks, "NIST": cdk_nag.NIST80053R5Checks, "PCI": cdk_nag.PCIDSS321Checks}
CONTEXT = {"aws:cdk:bundling-stacks": []}
PAGE = (DOCS / "deploy" / "security.md").read_text(encoding="utf-8")
SECTION = PAGE.partition("## Compliance packs")[2].partition("\n## ")[0]
ROWS = re.findall(r"^\| `(\w+)` \| (.*?) \| (.*) \|$", SECTION, re.MULTILINE)


def violations(stack):
    """The pack, the rule, and the construct path of each finding."""
    for name, pack in PACKS.items():
        for violation in pack(stack).validate_scope(stack).violations:
            for resource in violation.violating_resources:
                yield name, violation.rule_name.partition("-")[2], resource.construct_path


def test_security_page_lists_the_cdk_nag_findings_of_the_readme_example(monkeypatch):
    monkeypatch.setattr(cdk, "App", partial(cdk.App, context=CONTEXT))
    stack = runpy.run_path(str(EXAMPLES / "readme" / "app.py"))["stack"]
    packs_by_rule = defaultdict(set)
    for pack, rule, _ in violations(stack):
        packs_by_rule[rule].add(pack)
    assert {rule: set(packs.split(", ")) for rule, packs, _ in ROWS} == packs_by_rule
    assert [rule for rule, _ in findings(stack)] == ["AwsSolutions-S1"], "only the access logs"


def test_stack_hardened_as_the_security_page_advises_has_only_the_documented_cdk_nag_findings():
    stack = cdk.Stack(cdk.App(context=CONTEXT), "Sales")
    key = kms.Key(stack, "Key", enable_key_rotation=True)
    key.grant_encrypt_decrypt(iam.ServicePrincipal(f"logs.{stack.region}.amazonaws.com"))
    access_logs = AccessLogBucket(stack, "AccessLogs").bucket
    pipeline = ClaimCheckPipeline(
        stack,
        "Pipeline",
        handler="sales.handler:handle",
        handler_package=EXAMPLES / "readme" / "sales",
        alarm_topic=AlarmTopic(stack, "Topic", encryption_key=key).topic,
        bucket=PayloadBucket(stack, "Payloads", versioned=True, encryption_key=key, access_logs_bucket=access_logs),
        encryption_key=key,
        function_options={
            "log_group": logs.LogGroup(stack, "Logs", encryption_key=key),
            "reserved_concurrent_executions": 10,
            "vpc": imported_vpc(stack),
        },
    )
    plan = backup.BackupPlan.daily35_day_retention(stack, "Backups")
    plan.add_selection("Tables", resources=[backup.BackupResource.from_dynamo_db_table(pipeline.inbox.table)])
    Template.from_stack(stack)

    everything = [(rule, path) for _, rule, path in violations(stack)]
    found = [(rule, path) for rule, path in everything if not path.startswith("Sales/AccessLogs/")]
    about_logs = SECTION.partition("For an `AccessLogBucket`")[2]
    assert {rule for rule, _ in set(everything) - set(found)} == set(re.findall(r"`(\w+)`", about_logs))
    assert {rule for rule, _ in found} == {rule for rule, _, advice in ROWS if "Acknowledge" in advice}

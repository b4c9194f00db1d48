"""How `make test-aws` judges and reports its checks, including on AWS, where the rehearsal can't show it."""

import threading
from types import SimpleNamespace
from unittest import mock

import pytest
from botocore.exceptions import ClientError

from tests.aws import report
from tests.aws.account import Account, Rejected, confirmed_account
from tests.aws.checks import guarantees
from tests.aws.deployed_app import DeployedApp
from tests.aws.runner import FAILED, PASSED, UNDECIDED, Mismatch, Result, Runner, Undecided, needs_aws

AWS = Account("123456789012", "eu-west-1", "https://sts.eu-west-1.amazonaws.com")
EMULATOR = Account("000000000000", "us-east-1", "https://127.0.0.1:4566")


@pytest.mark.parametrize(
    "account, is_about_aws, error, outcome",
    [
        (AWS, True, None, PASSED),
        (AWS, True, Mismatch, FAILED),
        (AWS, True, TimeoutError, FAILED),
        (AWS, False, Undecided, UNDECIDED),
        (EMULATOR, False, None, PASSED),
        (EMULATOR, False, Mismatch, FAILED),
        (EMULATOR, True, None, UNDECIDED),
        (EMULATOR, True, Mismatch, UNDECIDED),
        (EMULATOR, True, KeyError, FAILED),
    ],
)
def test_outcome_of_a_check(account, is_about_aws, error, outcome):
    def check(_app):
        if error:
            raise error("reason")

    runner = Runner([[needs_aws(check) if is_about_aws else check]])
    runner.run(SimpleNamespace(account=account, stopping=threading.Event()))
    assert runner.results[check].outcome == outcome


def test_the_table_names_no_account_or_person_and_keeps_a_result_on_one_line():
    detail = "arn:aws:sts::123456789012:assumed-role/Admin/alice is denied\non s3://files-123456789012-eu-west-1 | b"
    last_line = report.table(AWS, [Result("a test", FAILED, 1.2, detail)]).splitlines()[-1]
    assert last_line == r"| a test | FAILED | 1 | CALLER is denied on s3://files-ACCOUNT-eu-west-1 \| b |"


@pytest.mark.parametrize(
    "detail",
    [
        'Could not connect to "https://b/k?X-Amz-Credential=ASIASECRET0123456789%2F2026&X-Amz-Signature=SECRET"',
        "https://b/k?X-Amz-Security-Token=a%2FSECRET&X-Amz-Expires=900",
        "The Canonical String for this request should have been 'POST\nx-amz-security-token:a/SECRET+=\n'",
    ],
)
def test_the_table_has_no_credentials(detail):
    assert "SECRET" not in report.table(AWS, [Result("a test", FAILED, 1, detail)])


def test_a_real_account_behind_a_custom_endpoint_is_not_taken_for_the_emulator(monkeypatch):
    meta = SimpleNamespace(region_name=AWS.region, endpoint_url="https://gateway.example.com")
    service = SimpleNamespace(meta=meta, get_caller_identity=lambda: {"Account": AWS.id})
    monkeypatch.setattr("tests.aws.account.client", lambda _: service)
    with pytest.raises(Rejected, match="isn't a known AWS endpoint"):
        confirmed_account(AWS.id)


@pytest.mark.parametrize("code, ending", [("ThrottlingException", Mismatch), ("AccessDeniedException", ClientError)])
def test_throttling_lasts_until_the_deadline_but_a_denial_ends_a_wait(code, ending):
    def attempt():
        raise ClientError({"Error": {"Code": code}}, "FilterLogEvents")

    with pytest.raises(ending, match=code):
        DeployedApp(AWS, "run", {}, patience=0, lambda_=None).eventually("a line", attempt)


def test_a_multipart_upload_with_one_part_is_not_taken_for_a_single_request(monkeypatch):
    monkeypatch.setattr(guarantees, "client", mock.Mock())
    monkeypatch.setattr(guarantees, "listed", mock.Mock(return_value=[{"ETag": '"abc"'}, {"ETag": '"abc-1"'}]))
    assert guarantees._parts_of_payloads(mock.Mock(), "tenant") == [None, 1]


def test_on_aws_a_successful_message_that_returns_after_the_visibility_timeout_is_noticed(monkeypatch):
    clock = SimpleNamespace(now=0)
    clock.monotonic = lambda: clock.now
    clock.sleep = lambda seconds: setattr(clock, "now", clock.now + seconds)

    def log(*_):
        steps = [(0, "received", 1), (0, "committed", 1), (200, "received", 2)]
        return [
            ("stream", {"tenantId": "tenant", "sqsMessageId": "id", "message": step, "receiveCount": count})
            for logged_at, step, count in steps
            if logged_at <= clock.now
        ]

    sqs = SimpleNamespace(get_queue_attributes=lambda **_: {"Attributes": {"VisibilityTimeout": "180"}})
    monkeypatch.setattr(guarantees, "client", lambda _: sqs)
    monkeypatch.setattr(guarantees, "time", clock)
    monkeypatch.setattr("claim_check_ops.local.waiting.time", clock)
    monkeypatch.setattr(DeployedApp, "consumer", mock.Mock())
    monkeypatch.setattr(DeployedApp, "log", log)
    with pytest.raises(Mismatch, match=r"found \[1\]"):
        guarantees._expect_no_redelivery(DeployedApp(AWS, "run", {}, patience=10, lambda_=None), {"tenant"})


@pytest.mark.parametrize(
    "conditions, applies",
    [
        ({}, True),
        ({"Prefix": "payloads/tenant/"}, True),
        ({"Prefix": "other/"}, False),
        ({"And": {"Prefix": "payloads/", "Tags": [{"Key": "state", "Value": "unconfirmed"}]}}, False),
    ],
)
def test_every_lifecycle_rule_that_expires_payloads_counts(conditions, applies):
    rule = {"Status": "Enabled", "Filter": conditions, "Expiration": {"Days": 7}}
    assert guarantees._expires_payloads(rule) == applies

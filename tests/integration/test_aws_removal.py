"""The cleanup of `make test-aws` when things go wrong. These tests deploy one queue instead of the app."""

import json
import os
import sys
from collections import Counter
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
from unittest import mock

import pytest
from botocore.awsrequest import AWSResponse

from claim_check.aws.session import SDK_ATTEMPTS, shared
from claim_check_ops.local.embedded_aws import ACCOUNT_ID
from claim_check_ops.shell.aws import listed
from tests.aws import __main__ as command
from tests.aws.deployment import find_stack
from tests.aws.names import DESCRIPTION, new_run_name
from tests.aws.runner import Mismatch

TEMPLATE = json.dumps({"Description": DESCRIPTION, "Resources": {"Queue": {"Type": "AWS::SQS::Queue"}}})


@pytest.fixture
def name(embedded_aws):
    """The name of a run whose stack exists. The command can reach only the emulator."""
    name = new_run_name()
    embedded_aws.cloudformation.create_stack(StackName=name, TemplateBody=TEMPLATE)
    with mock.patch.dict(os.environ, embedded_aws.process_environment(), clear=True):
        shared.cache_clear()
        yield name


def run(*arguments):
    with mock.patch.object(sys, "argv", ["test-aws", "--account", ACCOUNT_ID, *arguments]):
        return command.main()


def expire_credentials(*, minutes):
    os.environ["AWS_CREDENTIAL_EXPIRATION"] = (datetime.now(UTC) + timedelta(minutes=minutes)).isoformat()
    shared.cache_clear()


def test_only_log_groups_that_the_run_caused_are_deleted(embedded_aws, name):
    caused = f"/aws/lambda/{name}-CustomS3AutoDeleteObjectsCustomR-0a1B2c3D4e5F"
    others = {
        f"/audit/{name}",
        f"{name}-notes",
        f"/aws/lambda/{name}-copy-CustomS3AutoDeleteObjectsCu-0a1B2c3D4e5F",
        f"/archive{caused}",
    }
    for group in (caused, *others):
        embedded_aws.logs.create_log_group(logGroupName=group)
    assert run("--remove", name) == 0
    assert {group["logGroupName"] for group in listed(embedded_aws.logs, "describe_log_groups", "logGroups")} == others


def test_the_cleanup_outlasts_throttling_even_with_credentials_too_short_for_a_run(name, monkeypatch):
    requests = Counter()

    def throttle(request, event_name, **_):
        requests[event_name] += 1
        if requests[event_name] > 2 * SDK_ATTEMPTS:
            return None
        error = b"<Error><Code>Throttling</Code></Error>"
        bodies = {
            "cloudformation": b"<ErrorResponse>%s</ErrorResponse>" % error,
            "cloudwatch-logs": b'{"__type": "ThrottlingException"}',
            "s3": error,
        }
        return AWSResponse(request.url, 400, {}, SimpleNamespace(stream=lambda: [bodies[event_name.split(".")[1]]]))

    expire_credentials(minutes=20)
    monkeypatch.setattr("botocore.retries.standard.ExponentialBackoff.delay_amount", lambda *_: 0)
    for service in ("cloudformation", "cloudwatch-logs", "s3"):
        shared().session.events.register(f"before-send.{service}", throttle)
    assert run("--remove", name) == 0
    assert requests["before-send.cloudformation.DeleteStack"] > SDK_ATTEMPTS
    assert find_stack(name) is None


@pytest.mark.usefixtures("name")
@pytest.mark.parametrize(
    "minutes, reason", [(-1, "sign in again"), (40, "expire within 45 minutes"), (59, "isn't bootstrapped")]
)
def test_a_run_needs_credentials_that_last(minutes, reason, capfd):
    expire_credentials(minutes=minutes)
    assert run() == 2
    assert reason in capfd.readouterr().err


def test_a_run_that_outlasts_its_credentials_prints_its_results_and_the_cleanup_command(
    name, monkeypatch, capfd, tmp_path
):
    def a_long_check(_app):
        expire_credentials(minutes=-1)
        raise Mismatch("too late")

    monkeypatch.setattr("tests.aws.app", SimpleNamespace(synthesize=lambda *_, **__: {}), raising=False)
    monkeypatch.setattr(command, "new_run_name", lambda: name)
    monkeypatch.setattr(command, "deploy", lambda *_: {})
    monkeypatch.setattr(command, "PHASES", [[a_long_check]])
    assert command._run(command.confirmed_account(ACCOUNT_ID), tmp_path) == 1
    ending = capfd.readouterr().out.partition("Not removed: ")[2]
    assert f"make test-aws ACCOUNT={ACCOUNT_ID} REMOVE={name}" in ending
    assert "sign in again" in ending
    assert "| a long check | FAILED |" in ending
    assert "| everything is removed | FAILED |" in ending

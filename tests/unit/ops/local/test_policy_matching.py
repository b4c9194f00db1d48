"""The emulator matches policies as AWS does, although MiniStack asks for other actions and resources."""

from fnmatch import fnmatch
from types import SimpleNamespace

import pytest

from claim_check_ops.local.inside.answers import match_policies_as_aws


@pytest.fixture
def evaluator():
    def matches(value, patterns, _excluded):
        return any(fnmatch(value, pattern) for pattern in patterns)

    patched = SimpleNamespace(_action_matches=matches, _resource_matches=matches)
    match_policies_as_aws(patched)
    return patched


@pytest.mark.parametrize(
    "called, allowed, expected",
    [
        ("sqs:SendMessageBatch", "sqs:SendMessage", True),
        ("sns:PublishBatch", "sns:Publish", True),
        ("sqs:SendMessageBatch", "sqs:DeleteMessage", False),
        ("sqs:SendMessageBatch", "sqs:SendMessageBatch", False),
        ("firehose:PutRecordBatch", "firehose:PutRecord", False),
    ],
)
def test_a_batch_call_needs_its_single_message_action(evaluator, called, allowed, expected):
    assert evaluator._action_matches(called, [allowed], []) is expected


@pytest.mark.parametrize(
    "arn, expected",
    [
        ("arn:aws:secretsmanager:us-east-1:000000000000:secret:webhooks-a1b2c3", True),
        ("arn:aws:secretsmanager:us-east-1:000000000000:secret:other-a1b2c3", False),
        ("arn:aws:sqs:us-east-1:000000000000:webhooks", False),
    ],
)
def test_a_secrets_name_stands_for_its_arn(evaluator, arn, expected):
    assert evaluator._resource_matches(arn, ["webhooks"], []) is expected

"""The patches that make the emulator behave like AWS."""

from fnmatch import fnmatch
from types import SimpleNamespace

import pytest

from claim_check.settings import ConsumerSettings, IngestSettings
from claim_check_ops.local.inside.answers import match_policies_as_aws
from claim_check_ops.local.inside.functions import name_the_handler, take_one_message

# --- Concurrent invocations -------------------------------------------------------------------------------------------


def invocations_of(variables):
    service = SimpleNamespace(_sqs_esm_concurrency=lambda *_: 5)
    take_one_message(service)
    return service._sqs_esm_concurrency(None, None, {"Environment": {"Variables": variables}})


@pytest.mark.parametrize("kind, field", [(ConsumerSettings, "inbox_table"), (IngestSettings, "apply_put")])
@pytest.mark.parametrize(
    "settings, invocations",
    [
        ({}, 1),
        ({"concurrency": 1}, 1),
        ({"concurrency": 10}, 5),
        ({"one_message": True, "concurrency": 10}, 1),
        ({"one_message": False}, 5),
    ],
)
def test_only_a_function_on_threads_is_invoked_concurrently(kind, field, settings, invocations):
    assert invocations_of(kind.to_environment(**{field: "name"}, **settings)) == invocations


def test_other_functions_are_not_limited():
    assert invocations_of({}) == 5


# --- Policies, for which MiniStack asks about other actions and resources ---------------------------------------------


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


# --- Another version of MiniStack -------------------------------------------------------------------------------------


def test_a_patch_that_no_longer_matches_the_worker_script_raises():
    with pytest.raises(LookupError, match=r"os\.environ\.update"):
        name_the_handler(SimpleNamespace(_PYTHON_WORKER_SCRIPT="def run(): pass"))

"""The emulator runs one invocation at a time of exactly those functions that take one message."""

from types import SimpleNamespace

import pytest

from claim_check.settings import ConsumerSettings, IngestSettings
from claim_check_ops.local.inside.functions import take_one_message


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

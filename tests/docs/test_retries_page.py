"""The handler in the guide to retries, while the carrier is down or busy."""

from unittest.mock import Mock

import pytest
from urllib3 import HTTPResponse

from claim_check.testing import run
from tests.support.examples import load

ORDER = {"order": "A-1"}


@pytest.fixture
def shipping():
    example = load("retries/shipping/handler.py")
    example.carrier = Mock()
    return example


def response(status):
    return HTTPResponse(status=status, headers={"Retry-After": "60"})


def keys_sent(shipping):
    return [call.kwargs["headers"]["Idempotency-Key"] for call in shipping.carrier.request.call_args_list]


def test_every_attempt_sends_the_same_idempotency_key(shipping):
    shipping.carrier.request.side_effect = ConnectionError
    run(shipping.handle, ORDER)
    first, *others = keys_sent(shipping)
    assert first
    assert others == [first] * 4


def test_the_key_is_not_the_token_that_another_stacks_pipeline_can_get_too(shipping):
    shipping.book(Mock(effect_token="Pipeline#acme#1"))
    (key,) = keys_sent(shipping)
    assert "Pipeline#acme#1" not in key


@pytest.mark.parametrize("status, attempts", [(422, 1), (401, 5), (503, 5)])
def test_only_an_invalid_order_is_dead_lettered_at_once(shipping, status, attempts):
    shipping.carrier.request.return_value = response(status)
    result = run(shipping.handle, ORDER)
    assert (result.attempts, result.dead_lettered) == (attempts, "HandlerFailed")


def test_a_throttled_order_needs_retry_for(shipping):
    for seconds, dead_lettered in [(7200, None), (0, "HandlerFailed")]:
        shipping.carrier.request.side_effect = [response(429)] * 9 + [response(201)]
        result = run(shipping.handle, ORDER, retry_for_seconds=seconds)
        assert result.dead_lettered == dead_lettered
    assert result.error.seconds == 60

"""A retry decorator around writes through ``tx`` causes a warning, and still runs."""

from functools import partial, wraps
from types import FunctionType
from unittest.mock import Mock

import pytest

from claim_check import Router
from claim_check.testing import run, run_ingest


def decorated(function, module="tenacity"):
    """Wrap a function as a decorator from that module does."""

    def call(*arguments):
        return function(*arguments)

    return wraps(function)(FunctionType(call.__code__, {"__name__": module}, closure=call.__closure__))


def save(*_):
    pass


class Saver:
    method = decorated(save)
    __call__ = decorated(decorated(save), "tracing")


@pytest.mark.parametrize(
    "handler",
    [
        *(decorated(save, module) for module in ("tenacity", "tenacity.asyncio", "backoff._sync", "stamina._core")),
        decorated(decorated(save), "tracing"),
        partial(decorated(save), 1),
        Saver().method,
        Saver(),
    ],
)
def test_a_retried_handler_causes_one_warning_where_it_is_registered(handler):
    with pytest.warns(UserWarning, match=r":(save|Saver) has a retry decorator") as warnings:
        assert run(handler).dead_lettered is None
    assert [warning.filename for warning in warnings] == [__file__]


@pytest.mark.parametrize(
    "register",
    [
        Router().on("OrderPlaced"),
        lambda function: run(lambda _, tx: tx.load([1], function)),
        lambda function: run_ingest(function, save),
        lambda function: run_ingest(save, function),
    ],
    ids=["route", "apply", "apply_put", "apply_delete"],
)
def test_every_function_that_gets_a_transaction_is_checked(register):
    with pytest.warns(UserWarning, match="save has a retry decorator"):
        register(decorated(save))


@pytest.mark.parametrize("handler", [decorated(save, "shop.backoff"), lambda *_: decorated(save)(), Mock(wraps=save)])
def test_other_decorators_and_retried_calls_cause_no_warning(handler):
    assert run(handler).dead_lettered is None

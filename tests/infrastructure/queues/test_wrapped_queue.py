"""A `MessageQueue` doesn't change a queue that it wraps, and says what to set on that queue."""

import re

import pytest
from aws_cdk import CfnParameter, Duration, Environment, Size, Stack, Stage
from aws_cdk import aws_sqs as sqs

from claim_check_cdk import FifoOptions, InvalidSettingsError, MessageQueue
from tests.support.templates import (
    broken_rules_of,
    errors_of,
    imported_queue,
    make_stack,
    new_app,
    rules_of,
    warnings_of,
    without_function,
)

pytestmark = pytest.mark.slow

VISIBILITY = Duration.minutes(18)


def own_queue(stack, *, max_receive_count=300, visibility_timeout=VISIBILITY):
    redrive = sqs.DeadLetterQueue(queue=sqs.Queue(stack, "Dead"), max_receive_count=max_receive_count)
    return sqs.Queue(stack, "Own", visibility_timeout=visibility_timeout, dead_letter_queue=redrive)


@pytest.mark.parametrize(
    "setting, reported",
    [
        ({"max_receive_count": 5}, r"max_receive_count = 5 .*'Stack/Own' has 300\."),
        ({"visibility_timeout": Duration.minutes(10)}, r"visibility_timeout = 10 min .*'Stack/Own' has 18 min\."),
    ],
)
def test_a_setting_fails_until_the_wrapped_queue_has_it(setting, reported):
    stack = make_stack(bare=True)
    MessageQueue(stack, "Queue", queue=own_queue(stack), **setting)
    (error,) = errors_of(stack, "ignored-setting")
    assert re.match(reported, error)

    stack = make_stack(bare=True)
    MessageQueue(stack, "Queue", queue=own_queue(stack, **setting), **setting)
    assert rules_of(stack) == set()


def test_only_the_users_count_fails_and_not_the_one_that_a_pipeline_computes():
    stack = make_stack(bare=True)
    queue = own_queue(stack)
    without_function(stack, queue=queue, retry_for=Duration.minutes(30))
    MessageQueue(stack, "Queue", queue=queue, max_receive_count=5)
    (error,) = errors_of(stack, "ignored-setting")
    assert error.startswith("max_receive_count = 5 ")


@pytest.mark.parametrize("unknown", ["argument", "queue", "imported"])
def test_a_value_that_synthesis_cannot_compare_does_not_warn(unknown):
    stack = make_stack(bare=True)
    number = CfnParameter(stack, "Number", type="Number").value_as_number
    tokens = {"max_receive_count": number, "visibility_timeout": Duration.seconds(number)}
    if unknown == "argument":
        MessageQueue(stack, "Queue", queue=own_queue(stack), **tokens)
    else:
        queue = own_queue(stack, **tokens) if unknown == "queue" else imported_queue(stack)
        MessageQueue(stack, "Queue", queue=queue, max_receive_count=5, visibility_timeout=VISIBILITY)
    assert "ignored-setting" not in rules_of(stack)


def test_a_plain_dlq_with_the_default_retention_suits_a_default_queue():
    stack = make_stack(bare=True)
    MessageQueue(stack, "Queue", dead_letter_queue=sqs.Queue(stack, "Dead"))
    assert rules_of(stack) == set()


@pytest.mark.parametrize("options", [{}, {"retry_for": Duration.minutes(30)}], ids=["default", "retry_for"])
def test_a_queue_without_a_dlq_is_advised_a_count_that_the_pipeline_accepts(options):
    stack = make_stack(bare=True)
    without_function(stack, queue=sqs.Queue(stack, "Own", visibility_timeout=VISIBILITY), **options)
    (error,) = errors_of(stack, "dead-letter-queue")
    (count,) = re.findall(r"max_receive_count=(\d+)\)", error)

    stack = make_stack(bare=True)
    without_function(stack, queue=own_queue(stack, max_receive_count=int(count)), **options)
    assert rules_of(stack) == set()


@pytest.mark.parametrize("kibibytes, rules", [(64, {"ignored-setting"}), (1024, set())])
def test_a_message_size_that_the_wrapped_queue_lacks_fails(kibibytes, rules):
    stack = make_stack(bare=True)
    MessageQueue(stack, "Queue", queue=own_queue(stack), max_message_size=Size.kibibytes(kibibytes))
    assert broken_rules_of(stack) == rules


@pytest.mark.parametrize("repeats_options, count", [(False, 1), (True, 0)])
def test_only_a_wrapper_that_publishes_with_other_message_groups_fails(repeats_options, count):
    stack = make_stack(bare=True)
    fifo = FifoOptions(on_poison="dead-letter", tenant_groups=False)
    queue = MessageQueue(stack, "Queue", fifo=fifo, visibility_timeout=VISIBILITY).queue
    MessageQueue(stack, "OnlyWatched", queue=queue)
    without_function(stack, queue=queue, fifo=fifo if repeats_options else None)
    assert len(errors_of(stack, "ignored-setting")) == count


def test_a_pipeline_accepts_a_receive_count_from_a_parameter():
    stack = make_stack(bare=True)
    count = CfnParameter(stack, "Count", type="Number").value_as_number
    queue = MessageQueue(stack, "Queue", visibility_timeout=VISIBILITY, max_receive_count=count)
    variables = without_function(stack, queue=queue).consumer_environment()
    assert stack.resolve(variables["CLAIM_CHECK_MAX_RECEIVE_COUNT"]) == {"Ref": "Count"}
    assert rules_of(stack) <= {"unverified"}


def test_an_imported_queues_requirements_show_no_tokens():
    stack = make_stack(bare=True)
    number = CfnParameter(stack, "Number", type="Number").value_as_number
    MessageQueue(
        stack,
        "Queue",
        queue=imported_queue(stack),
        visibility_timeout=Duration.seconds(number),
        max_receive_count=number,
    )
    (warning,) = warnings_of(stack, "imported-queue")
    assert re.findall(r"at least (<\w+>)", warning) == ["<visibility_timeout>", "<max_receive_count>"]


def test_a_rejected_duration_is_shown_as_a_time():
    with pytest.raises(InvalidSettingsError, match="max_batching_window = 5 s"):
        without_function(
            make_stack(bare=True),
            fifo=FifoOptions(on_poison="block"),
            max_batching_window=Duration.seconds(5),
        )


def test_a_queue_in_another_stage_is_refused_if_it_has_no_dead_letter_queue():
    app = new_app()
    stack = Stack(app, "Stack", env=Environment(account="111122223333", region="eu-west-1"))
    other = Stack(Stage(app, "Shared"), "Queues", env=Environment(account="444455556666", region="eu-west-1"))
    MessageQueue(stack, "Tested", queue=sqs.Queue(other, "Own", queue_name="own", visibility_timeout=VISIBILITY))
    (error,) = errors_of(stack, "dead-letter-queue")
    assert "RedrivePolicy = none" in error

"""Errors about retention show the value that was passed, and name the argument that causes them."""

import aws_cdk as cdk
import pytest
from aws_cdk.assertions import Template

from claim_check_cdk import (
    ClaimCheckPipeline,
    ExtendedClientBucket,
    ForeignMessages,
    InvalidSettingsError,
    MessageQueue,
    PayloadBucket,
)
from tests.support.templates import imported_queue, unbundled_stack

days = cdk.Duration.days


def test_the_error_for_an_ignored_setting_shows_a_readable_value():
    stack = unbundled_stack()
    queue = MessageQueue(stack, "Queue", function_timeout=cdk.Duration.minutes(3))
    with pytest.raises(InvalidSettingsError, match="retention = 10 d: has no effect") as raised:
        ClaimCheckPipeline(stack, "Pipeline", queue=queue, retention=days(10), dead_letter_queue=imported_queue(stack))
    assert "object at" not in str(raised.value)


@pytest.mark.parametrize("construct", [PayloadBucket, ExtendedClientBucket])
def test_the_fix_for_a_short_expiration_names_the_construct_that_set_it(construct):
    stack = unbundled_stack()
    bucket = construct(stack, "Payloads", expiration=days(30)).bucket
    foreign = ForeignMessages(tenant_id="acme", buckets=[bucket])
    options = {"bucket": bucket} if construct is PayloadBucket else {"foreign": foreign}
    ClaimCheckPipeline(stack, "Pipeline", alarms=False, **options)
    with pytest.raises(RuntimeError, match="Fix: raise expiration on 'Stack/Payloads'") as raised:
        Template.from_stack(stack)
    assert "dead_letter_retention" not in str(raised.value)

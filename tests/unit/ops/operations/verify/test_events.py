"""The test events of ``claim-check verify``: no subscriber of a topic may dead-letter one."""

from __future__ import annotations

from unittest.mock import Mock

import pytest
from botocore.exceptions import ClientError

from claim_check.settings import ConsumerSettings
from claim_check_ops.operations.verify import routes
from claim_check_ops.operations.verify.checks import NotTested
from claim_check_ops.operations.verify.consumers import accepted_event, fields_matching

TOPIC = "arn:aws:sns:eu-west-1:111122223333:orders"
BUS = "arn:aws:events:eu-west-1:111122223333:event-bus/orders"


def consumer(**settings):
    return ConsumerSettings(consumer="c", bucket="b", queue_url="q", inbox_table="t", inbox_ttl_seconds=1, **settings)


def test_verify_picks_an_event_version_and_content_type_supported_by_all_receiving_subscribers():
    receives = consumer(event_types={"Scanned": (2, 3)}, content_types=("application/pdf",))
    other_type = consumer(event_types={"Paid": (1,)}, content_types=("text/csv",))
    other_tenant = consumer(tenants=("acme",), content_types=("text/csv",))
    event = accepted_event(consumer(event_types={"Scanned": (1, 2)}), [receives, other_type, other_tenant])
    assert (event.event_type, event.event_version, event.content_type) == ("Scanned", 2, "application/pdf")


def test_an_event_for_a_fifo_topic_has_a_group_even_if_the_queue_is_standard():
    assert accepted_event(consumer(), **fields_matching({}, f"{TOPIC}.fifo")).group_id
    assert accepted_event(consumer(), **fields_matching({}, TOPIC)).group_id is None


@pytest.mark.parametrize(
    "other, reason",
    [({"event_types": {"Scanned": (2,)}}, "no common version"), ({"content_types": ("image/*",)}, "no common content")],
)
def test_route_is_not_tested_if_a_subscriber_would_reject_the_event(other, reason):
    with pytest.raises(NotTested, match=reason):
        accepted_event(consumer(event_types={"Scanned": (1,)}, content_types=("text/csv",)), [consumer(**other)])


@pytest.mark.parametrize(
    "topic, conditions",
    [
        (TOPIC, {"cents": [{"numeric": [">", 100]}]}),
        (TOPIC, {"$or": [{"region": ["eu"]}, {"kind": ["b2b"]}]}),
        (BUS, {"correlationId": ["1"]}),
    ],
)
def test_verify_skips_a_subscription_when_its_filter_has_no_literal_value_to_match(topic, conditions):
    with pytest.raises(NotTested, match="cannot match the filter on"):
        fields_matching(conditions, topic)


@pytest.mark.parametrize("other_subscribers", [False, True])
def test_no_option_is_advised_for_a_destination_whose_subscribers_are_unknown(monkeypatch, other_subscribers):
    denied = ClientError({"Error": {"Code": "AuthorizationError"}}, "ListSubscriptionsByTopic")
    monkeypatch.setattr(routes, "subscriptions_to", Mock(side_effect=denied))
    with pytest.raises(NotTested, match=r"cannot be listed \(AuthorizationError\)$"):
        routes.Routes(other_subscribers=other_subscribers).to_destination(TOPIC)

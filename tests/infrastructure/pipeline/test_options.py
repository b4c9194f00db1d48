"""A pipeline's options for payloads and logs have safe defaults, and reach everything that needs them."""

import json

import pytest
from aws_cdk import Duration
from aws_cdk import aws_events as events
from aws_cdk import aws_sns as sns
from aws_cdk.assertions import Template

from claim_check.settings import PRODUCER_OUTPUT, SUBSCRIPTIONS_OUTPUT, ConsumerSettings, IngestSettings
from claim_check_cdk import ClaimCheckPipeline, InvalidSettingsError, Outbox, RetentionTerms, S3Ingest, WebhookDelivery
from tests.support.templates import make_stack, without_function

INLINE = "CLAIM_CHECK_INLINE"
AUDIT = RetentionTerms(audit=Duration.days(90))


@pytest.mark.parametrize(
    "options, direct, through_topic",
    [
        ({}, "auto", "never"),
        ({"payload_access": "none"}, "never", "never"),
        ({"retention_terms": AUDIT}, "never", "never"),
        ({"payload_access": "none", "retention_terms": AUDIT, "inline": "auto"}, "auto", "auto"),
    ],
)
@pytest.mark.slow
def test_payloads_travel_inline_only_where_that_is_safe_or_chosen(options, direct, through_topic):
    stack = make_stack(bare=True)
    pipeline = without_function(stack, **options)
    topic = sns.Topic(stack, "Topic")
    pipeline.subscribe(topic)
    assert pipeline.producer_environment()[INLINE] == direct
    for destination in (topic, events.EventBus(stack, "Bus")):
        assert pipeline.producer_environment(topic=destination)[INLINE] == through_topic
    for_scripts = json.dumps(Template.from_stack(stack).to_json()["Outputs"][SUBSCRIPTIONS_OUTPUT])
    assert f'{INLINE}":"{through_topic}"' in for_scripts.replace("\\", "")


@pytest.mark.slow
def test_webhooks_send_small_payloads_inline():
    stack = make_stack(bare=True)
    pipeline = WebhookDelivery(stack, "Webhooks", alarms=False, retention_terms=AUDIT).pipeline
    assert pipeline.producer_environment()[INLINE] == "auto"
    assert pipeline.producer_environment(topic=sns.Topic(stack, "Topic"))[INLINE] == "never"


# --- compression ------------------------------------------------------------------------------------------------------


VARIABLE = "CLAIM_CHECK_COMPRESSION"


@pytest.mark.partly_slow(keep_every=2)
@pytest.mark.parametrize("compression", ["gzip", None])
def test_the_compression_variable_is_set_only_if_compression_is_on(compression):
    stack = make_stack()
    pipeline = ClaimCheckPipeline(stack, "Pipeline", alarms=False, compression=compression)
    outbox = Outbox(stack, "Outbox")
    outbox.add_destination("orders", pipeline)
    assert pipeline.producer_environment().get(VARIABLE) == compression
    assert pipeline.consumer_environment().get(VARIABLE) == compression
    outputs = Template.from_stack(stack).to_json()["Outputs"]
    (output,) = [value for name, value in outputs.items() if PRODUCER_OUTPUT in name]
    assert (VARIABLE in json.dumps(output)) == bool(compression)
    assert ("compression" in json.dumps(stack.resolve(dict(outbox.stage_environment())))) == bool(compression)


@pytest.mark.partly_slow(keep_every=2)
def test_webhook_delivery_passes_compression_to_its_pipeline():
    webhooks = WebhookDelivery(make_stack(), "Webhooks", compression="gzip")
    assert webhooks.pipeline.producer_environment()[VARIABLE] == "gzip"


@pytest.mark.partly_slow(keep_every=2)
def test_an_unknown_compression_is_rejected():
    with pytest.raises(InvalidSettingsError, match=r"(?s)compression.*gzip"):
        ClaimCheckPipeline(make_stack(), "Pipeline", compression="zstd")


# --- keep_messages ----------------------------------------------------------------------------------------------------


KEEP_MESSAGES = "CLAIM_CHECK_KEEP_MESSAGES"


@pytest.mark.slow
@pytest.mark.parametrize("arguments, written", [({}, None), ({"keep_messages": False}, "false")])
def test_the_keep_messages_environment_variable_is_set_only_if_the_argument_is_false(arguments, written):
    variables = ClaimCheckPipeline(make_stack(), "Pipeline", **arguments).consumer_environment()
    assert variables.get(KEEP_MESSAGES) == written
    resolved = variables | {"CLAIM_CHECK_INBOX_TTL_SECONDS": "1"}
    assert ConsumerSettings.from_environment(resolved).keep_messages is (written is None)


@pytest.mark.slow
def test_webhook_delivery_passes_keep_messages_to_its_pipeline():
    webhooks = WebhookDelivery(make_stack(), "Webhooks", keep_messages=False)
    assert webhooks.pipeline.consumer_environment()[KEEP_MESSAGES] == "false"


# --- log_tracebacks ---------------------------------------------------------------------------------------------------


HANDLER = "claim_check.handlers:consumer"


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"log_tracebacks": True}], ids=["default", "on"])
def test_the_log_tracebacks_option_is_passed_to_the_functions_as_an_environment_variable(options):
    stack = make_stack()
    ClaimCheckPipeline(stack, "Pipeline", handler=HANDLER, alarms=False, **options)
    S3Ingest(stack, "Ingest", apply_put=HANDLER, apply_delete=HANDLER, reconcile=False, **options)
    functions = Template.from_stack(stack).find_resources("AWS::Lambda::Function").values()
    variables = {}
    for function in functions:
        variables |= function["Properties"].get("Environment", {}).get("Variables", {})
    found = [variables.get(kind.variable("tracebacks")) for kind in (ConsumerSettings, IngestSettings)]
    assert found == ["true" if options else None] * 2

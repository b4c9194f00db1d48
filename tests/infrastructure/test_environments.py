"""An environment's settings in the CDK context reach the example stacks, whatever their type."""

import json

import aws_cdk as cdk
import pytest
from aws_cdk import aws_logs as logs
from aws_cdk.assertions import Template

from claim_check_cdk.stores.postgres_store import DATABASE_CONTEXT
from stacks.plain_stack import PlainStack
from stacks.settings import _LOG_RETENTION, ENVIRONMENT_CONTEXT, ENVIRONMENTS_CONTEXT, Settings
from tests.support.templates import call_app, new_app, resources

pytestmark = pytest.mark.slow

DAY = 86400
PLACE = {"account": "111122223333", "region": "eu-west-1"}


def context_of(given):
    return {ENVIRONMENT_CONTEXT: "test", ENVIRONMENTS_CONTEXT: json.dumps({"test": given, "production": {}})}


def settings_of(given, **context):
    return Settings.from_context(cdk.App(context=context_of(given) | context).node)


def test_every_stack_uses_the_environments_account_and_retention(tmp_path):
    given = {**PLACE, "retentionDays": 7, "deadLetterRetentionDays": 10}
    call_app(tmp_path, **context_of(given), **{DATABASE_CONTEXT: "sales"})
    artifacts = json.loads((tmp_path / "manifest.json").read_text())["artifacts"]
    for file in tmp_path.glob("*.template.json"):
        assert artifacts[file.name.partition(".")[0]]["environment"] == "aws://111122223333/eu-west-1"
        queues = resources(Template.from_string(file.read_text()), "AWS::SQS::Queue").values()
        assert {7 * DAY, 10 * DAY} <= {queue["MessageRetentionPeriod"] for queue in queues}, file.name
    assert '"ExpirationInDays": 37' in (tmp_path / "Plain.template.json").read_text()


@pytest.mark.parametrize(
    "arguments, region", [({}, "eu-west-1"), ({"env": cdk.Environment(region="us-west-2")}, "us-west-2")]
)
def test_the_plain_stack_is_in_the_environments_region_unless_you_pass_env(arguments, region):
    assert PlainStack(new_app(), "Stack", settings=settings_of(PLACE), **arguments).region == region


def test_a_local_run_ignores_the_configured_account_and_region_and_retains_nothing():
    settings = settings_of(PLACE, **{"claim-check:local": "true"})
    assert (settings.env, settings.removal_policy) == (None, cdk.RemovalPolicy.DESTROY)


def test_zero_minutes_turns_retry_for_off_and_no_value_selects_the_default():
    assert settings_of({"retryForMinutes": 0}).retry_for.to_seconds() == 0
    assert settings_of({}).retry_for is None


def test_every_cloudwatch_log_retention_period_is_accepted():
    assert set(_LOG_RETENTION.values()) == set(logs.RetentionDays) - {logs.RetentionDays.INFINITE}
    stack = cdk.Stack()
    for days in _LOG_RETENTION:
        group = logs.LogGroup(stack, f"Days{days}", retention=settings_of({"logRetentionDays": days}).log_retention)
        assert group.node.default_child.retention_in_days == days


def test_numbers_are_accepted_with_or_without_quotes():
    found = settings_of(
        {"logRetentionDays": "14", "maxConcurrency": "5", "retryForMinutes": "9", "account": 111122223333}
    )
    assert found.log_retention == logs.RetentionDays.TWO_WEEKS
    assert (found.max_concurrency, found.retry_for.to_minutes(), found.env.account) == (5, 9, "111122223333")


@pytest.mark.parametrize("given", ["a@x.test, b@x.test", "a@x.test;b@x.test;", ["a@x.test", "b@x.test", "a@x.test"]])
def test_alarm_email_is_split_into_separate_addresses(given):
    assert settings_of({"alarmEmail": given}).alarm_emails == ("a@x.test", "b@x.test")


@pytest.mark.parametrize(
    "key, value",
    [
        ("account", 11122223333),
        ("region", "Ireland"),
        ("retentionDays", 15),
        ("retentionDays", True),
        ("deadLetterRetentionDays", 0),
        ("logRetentionDays", [7]),
        ("alarmEmail", "a@x.test, oncall"),
    ],
)
def test_an_invalid_value_raises_an_error_naming_the_setting(key, value):
    with pytest.raises(ValueError, match=f"{key} = .*: must be"):
        settings_of({key: value})


@pytest.mark.parametrize("given", ["{test: {}}", ["test"]])
def test_environments_must_be_a_json_object(given):
    with pytest.raises(ValueError, match=f"{ENVIRONMENTS_CONTEXT} = .*JSON object"):
        settings_of({}, **{ENVIRONMENTS_CONTEXT: given})


@pytest.mark.parametrize("context", [{"env": "production"}, {"env": "prod"}, {"enviroment": "production"}])
def test_a_mistyped_context_key_fails_the_synthesis(context):
    app = cdk.App(context=context_of({}) | context)
    with pytest.raises(ValueError, match=f"{ENVIRONMENT_CONTEXT}=production"):
        Settings.from_context(app.node)


@pytest.mark.parametrize("context", [{"env": "dev"}, {"stage": "blue"}, {"team": "production"}])
def test_cdk_context_is_accepted_unless_it_seems_to_select_a_different_environment(context):
    app = cdk.App(context=context_of({}) | context)
    assert Settings.from_context(app.node).environment == context_of({})[ENVIRONMENT_CONTEXT]

"""A company's own topic, KMS key, or log group either works, or synthesis explains why it wouldn't."""

import json

import aws_cdk as cdk
import pytest
from aws_cdk import aws_events as events
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_logs as logs
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sns as sns
from aws_cdk import aws_sqs as sqs
from aws_cdk.assertions import Annotations, Match, Template

from claim_check_cdk import (
    AccessLogBucket,
    AlarmTopic,
    ArchiveOptions,
    ClaimCheckPipeline,
    DlqMonitor,
    ExtendedClientBucket,
    InvalidSettingsError,
    Outbox,
    S3Ingest,
)
from claim_check_cdk.policies.service_access import let_service_send
from tests.support.templates import (
    HANDLER,
    PACKAGE,
    all_errors_of,
    broken_rules_of,
    cfn_at,
    errors_of,
    findings,
    make_stack,
    only,
    pipeline,
    resources,
    rules_of,
    statements,
)

pytestmark = pytest.mark.slow

CLOUDWATCH = {"Service": "cloudwatch.amazonaws.com"}
KEY_ARN = "arn:aws:kms:eu-west-1:111122223333:key/1234"


def notify(topic):
    """Give two pipelines the topic, and return their stack."""
    stack = cdk.Stack.of(topic)
    for name in ("Orders", "Invoices"):
        ClaimCheckPipeline(stack, name, alarm_topic=topic)
    return stack


def actions_of_cloudwatch(policy):
    return [statement["Action"] for statement in policy["Statement"] if statement["Principal"] == CLOUDWATCH]


@pytest.mark.parametrize("own", [True, False], ids=["own topic", "AlarmTopic"])
def test_alarms_can_publish_to_an_encrypted_topic_that_enforces_tls(own):
    stack = make_stack(bare=True)
    key = kms.Key(stack, "Key")
    if own:
        notify(sns.Topic(stack, "Topic", enforce_ssl=True, master_key=key))
    else:
        notify(AlarmTopic(stack, "Topic", encryption_key=key).topic)
    template = Template.from_stack(stack)
    assert actions_of_cloudwatch(only(template, "AWS::SNS::TopicPolicy")["PolicyDocument"]) == ["sns:Publish"]
    assert actions_of_cloudwatch(only(template, "AWS::KMS::Key")["KeyPolicy"]) == [
        ["kms:Decrypt", "kms:GenerateDataKey*"]
    ]
    assert rules_of(stack) == set()


def test_a_pipeline_does_not_replace_the_default_sns_policy_of_an_alarm_topic():
    stack = notify(sns.Topic(make_stack(bare=True), "Topic"))
    assert resources(Template.from_stack(stack), "AWS::SNS::TopicPolicy") == {}
    assert rules_of(stack) == set()


def test_a_topic_grant_that_leaves_cloudwatch_alarms_unable_to_publish_is_reported():
    topic = sns.Topic(make_stack(bare=True), "Topic")
    stack = notify(topic)
    topic.grant_publish(iam.ServicePrincipal("budgets.amazonaws.com"))
    assert broken_rules_of(stack) == {"permissions"}


def test_an_alarm_topic_is_reported_if_cloudwatch_cannot_be_given_access_to_its_kms_key():
    stack = make_stack(bare=True)
    notify(sns.Topic(stack, "Topic", master_key=kms.Alias.from_alias_name(stack, "Key", "alias/aws/sns")))
    assert broken_rules_of(stack) == {"permissions"}
    stack = make_stack(bare=True)
    notify(sns.Topic(stack, "Topic", master_key=kms.Key.from_key_arn(stack, "Key", KEY_ARN)))
    assert len(Annotations.from_stack(stack).find_warning("*", Match.string_like_regexp("key-policy:cloudwatch"))) == 1


def test_the_imported_key_warning_includes_the_policy_statement_to_add():
    stack = make_stack(bare=True)
    notify(sns.Topic(stack, "Topic", master_key=kms.Key.from_key_arn(stack, "Key", KEY_ARN)))
    statement = needed_statement(stack, "key-policy")
    assert statement["Principal"] == CLOUDWATCH
    assert statement["Action"] == ["kms:Decrypt", "kms:GenerateDataKey*"]


def test_the_imported_queue_warning_includes_the_policy_statement_to_add():
    stack = cdk.Stack(make_stack(bare=True).node.root, "Anywhere")
    queue = sqs.Queue.from_queue_arn(stack, "Queue", "arn:aws:sqs:eu-west-1:111122223333:files")
    source = sns.Topic(stack, "Topic").topic_arn
    let_service_send(queue, service="sns.amazonaws.com", source_arn=source, account=stack.account)
    assert needed_statement(stack, "queue-policy") == {
        "Action": "sqs:SendMessage",
        "Condition": {
            "ArnLike": {"aws:SourceArn": "<value from the deployed stack>"},
            "StringEquals": {"aws:SourceAccount": "<AWS::AccountId>"},
        },
        "Effect": "Allow",
        "Principal": {"Service": "sns.amazonaws.com"},
        "Resource": "arn:aws:sqs:eu-west-1:111122223333:files",
    }


def needed_statement(stack, warning_id):
    entries = [entry for construct in stack.node.find_all() for entry in construct.node.metadata]
    (text,) = [entry.data for entry in entries if f"claim-check:{warning_id}" in str(entry.data)]
    return json.loads(text.partition("no messages arrive: ")[2].partition(" [ack:")[0])


def test_an_imported_alarm_topic_gets_an_info_message_about_its_policy():
    stack = notify(
        sns.Topic.from_topic_arn(make_stack(bare=True), "Topic", "arn:aws:sns:eu-west-1:111122223333:alarms")
    )
    assert len(Annotations.from_stack(stack).find_info("*", Match.string_like_regexp("must allow cloudwatch"))) == 1


def key_actions_by_role(**context):
    stack = make_stack(bare=True, context=context)
    key = kms.Alias.from_alias_name(stack, "Key", "alias/company")
    tested = pipeline(stack, encryption_key=key)
    Outbox(stack, "Outbox", destinations={"orders": tested}, encryption_key=key)
    DlqMonitor(stack, "Monitor", queue=tested.queue, consumer_name="Tested", encryption_key=key)
    assert [rule for rule, _ in findings(stack) if "kms" in rule] == []
    return {
        name: sorted(str(one) for one in statements(policy) if "alias/company" in str(one.get("Condition")))
        for name, policy in resources(Template.from_stack(stack), "AWS::IAM::Policy").items()
    }


def test_a_key_imported_by_alias_is_granted_without_the_cdk_feature_flag():
    granted = key_actions_by_role()
    assert all(granted.values())
    assert granted == key_actions_by_role(**{"@aws-cdk/aws-kms:applyImportedAliasPermissionsToPrincipal": True})


ALIAS_ARN = "arn:aws:kms:eu-west-1:111122223333:alias/billing"


@pytest.mark.parametrize(
    "import_key, is_reported",
    [
        (lambda stack: kms.Key.from_key_arn(stack, "Key", ALIAS_ARN), True),
        (lambda stack: kms.Key.from_key_arn(stack, "Key", ALIAS_ARN.replace("eu-west-1", stack.region)), True),
        (lambda stack: kms.Key.from_key_arn(stack, "Key", ALIAS_ARN.replace("billing", "aws/s3")), False),
        (lambda stack: kms.Key.from_key_arn(stack, "Key", KEY_ARN), False),
        (lambda stack: kms.Alias.from_alias_name(stack, "Key", "alias/billing"), False),
        (lambda stack: kms.Key(stack, "Key").add_alias("alias/billing"), False),
    ],
    ids=["alias ARN", "alias ARN with a token", "AWS managed", "key ARN", "alias name", "own alias"],
)
def test_a_key_imported_by_the_arn_of_an_alias_gets_one_error(import_key, is_reported):
    stack = make_stack(bare=True)
    pipeline(stack, encryption_key=import_key(stack))
    assert ["'alias/billing'" in text for text in errors_of(stack, "key-alias")] == [True] * is_reported


def test_an_imported_queue_whose_key_arn_names_an_alias_gets_the_error_too():
    stack = make_stack(bare=True)
    arn = "arn:aws:sqs:eu-west-1:111122223333:orders"
    pipeline(stack, queue=sqs.Queue.from_queue_attributes(stack, "Queue", queue_arn=arn, key_arn=ALIAS_ARN))
    assert "key-alias" in broken_rules_of(stack)


def key_from_a_template(stack):
    administer = {"Effect": "Allow", "Principal": {"AWS": "111122223333"}, "Action": "kms:*", "Resource": "*"}
    return kms.Key.from_cfn_key(kms.CfnKey(stack, "Key", key_policy={"Statement": [administer]}))


@pytest.mark.parametrize(
    "build",
    [
        lambda stack, key: pipeline(stack, encryption_key=key),
        lambda stack, key: pipeline(stack, encryption_key=key, isolate_tenants=True),
        lambda stack, key: Outbox(
            stack, "Outbox", destinations={"orders": pipeline(stack, encryption_key=key)}, encryption_key=key
        ),
        lambda stack, key: S3Ingest(
            stack, "Ingest", apply_put=HANDLER, apply_delete=HANDLER, handler_package=PACKAGE, encryption_key=key
        ),
    ],
    ids=["pipeline", "isolated tenants", "outbox", "ingest"],
)
def test_a_wrapped_cfn_key_is_granted_before_polling_starts(build):
    stack = make_stack(bare=True)
    build(stack, key_from_a_template(stack))
    cdk.RemovalPolicies.of(stack.node.find_child("Key")).retain()  # a CfnKey is deleted by default
    assert rules_of(stack) == set()
    template = Template.from_stack(stack)
    decrypting = {
        name
        for name, policy in resources(template, "AWS::IAM::Policy").items()
        for statement in statements(policy)
        if "kms:Decrypt" in statement["Action"] and statement["Resource"] == {"Fn::GetAtt": ["Key", "Arn"]}
    }
    mappings = template.find_resources("AWS::Lambda::EventSourceMapping").values()
    assert {bool(decrypting.intersection(mapping["DependsOn"])) for mapping in mappings} == {True}


LOG_BUCKETS = {
    "own key": lambda stack: s3.Bucket(stack, "Logs", encryption_key=kms.Key(stack, "Key")),
    "AWS managed key": lambda stack: s3.Bucket(stack, "Logs", encryption=s3.BucketEncryption.KMS_MANAGED),
    "dual layer": lambda stack: s3.Bucket(stack, "Logs", encryption=s3.BucketEncryption.DSSE_MANAGED),
    "imported": lambda stack: s3.Bucket.from_bucket_attributes(
        stack, "Logs", bucket_name="logs", encryption_key=kms.Key.from_key_arn(stack, "Key", KEY_ARN)
    ),
}


@pytest.mark.parametrize("kind", LOG_BUCKETS)
def test_a_log_bucket_that_is_encrypted_with_kms_gets_an_error(kind):
    stack = make_stack(bare=True)
    ClaimCheckPipeline(stack, "Orders", alarms=False, access_logs_bucket=LOG_BUCKETS[kind](stack))
    (error,) = errors_of(stack, "access-logs-encryption")
    assert "access_logs_bucket = 'Stack/Logs'" in error


@pytest.mark.parametrize(
    "make_logs, count", [(LOG_BUCKETS["own key"], 4), (lambda stack: AccessLogBucket(stack, "Logs").bucket, 0)]
)
def test_every_construct_checks_the_encryption_of_its_log_bucket(make_logs, count):
    stack = make_stack(bare=True)
    logs = {"access_logs_bucket": make_logs(stack)}
    queue = ClaimCheckPipeline(stack, "Orders", alarms=False, encryption_key=kms.Key(stack, "Data"), **logs).queue
    DlqMonitor(stack, "Monitor", queue=queue, consumer_name="Orders", archive=ArchiveOptions(**logs))
    ExtendedClientBucket(stack, "Senders", expiration=cdk.Duration.days(40), **logs)
    S3Ingest(stack, "Ingest", apply_put=HANDLER, apply_delete=HANDLER, handler_package=PACKAGE, **logs)
    assert len(errors_of(stack, "access-logs-encryption")) == count


@pytest.mark.parametrize("source", [sns.Topic, events.EventBus])
def test_a_queue_key_that_sns_or_eventbridge_cannot_use_is_reported(source):
    stack = make_stack(bare=True)
    ClaimCheckPipeline(stack, "Tested", alarms=False).subscribe(source(stack, "Source"))
    cfn_at(stack, "Tested/Queue/Queue").add_property_override("KmsMasterKeyId", kms.Key(stack, "Key").key_arn)
    ((name, text),) = all_errors_of(stack)
    assert (name, "kms:Decrypt and kms:GenerateDataKey" in text) == ("permissions", True)


def test_synthesis_fails_if_the_consumer_can_decrypt_but_not_encrypt_with_the_dlqs_kms_key():
    stack = make_stack(bare=True)
    key = kms.Key(stack, "Key")
    key.grant_decrypt(pipeline(stack).function)
    cfn_at(stack, "Tested/Queue/DeadLetterQueue").add_property_override("KmsMasterKeyId", key.key_arn)
    ((_, text),) = all_errors_of(stack)
    assert "kms:GenerateDataKey = not allowed" in text


@pytest.mark.parametrize("is_granted, rules", [(True, set()), (False, {"permissions"})])
def test_a_function_writes_to_the_log_group_that_it_is_given(is_granted, rules):
    stack = make_stack(bare=True)
    key = kms.Key(stack, "Key")
    if is_granted:
        key.grant_encrypt_decrypt(iam.ServicePrincipal(f"logs.{stack.region}.amazonaws.com"))
    pipeline(stack, function_options={"log_group": logs.LogGroup(stack, "Logs", encryption_key=key)})
    assert broken_rules_of(stack) == rules
    template = Template.from_stack(stack)
    (name,) = resources(template, "AWS::Logs::LogGroup")
    assert only(template, "AWS::Lambda::Function")["LoggingConfig"]["LogGroup"] == {"Ref": name}
    writing, encrypting, _ = (statements(policy)[0] for policy in only(template, "AWS::IAM::Role")["Policies"])
    assert writing["Resource"] == {"Fn::GetAtt": [name, "Arn"]}
    assert (encrypting["Resource"], "kms:ViaService" in str(encrypting)) == (stack.resolve(key.key_arn), True)


def test_an_imported_log_group_adds_no_cdk_nag_finding():
    stack = make_stack(bare=True)
    pipeline(stack, function_options={"log_group": logs.LogGroup.from_log_group_name(stack, "Logs", "/company")})
    assert [rule for rule, _ in findings(stack) if "IAM5" in rule] == []


@pytest.mark.parametrize(
    "arguments, name",
    [
        ({"function_options": {"log_group": "/company"}}, "log_group"),
        ({"max_concurrency": 1}, "max_concurrency"),
        ({"max_concurrency": 1001}, "max_concurrency"),
    ],
)
def test_a_value_that_the_cdk_would_reject_is_reported_by_argument_name(arguments, name):
    with pytest.raises(InvalidSettingsError) as caught:
        pipeline(make_stack(bare=True), **arguments)
    assert [mistake.argument for mistake in caught.value.mistakes] == [name]

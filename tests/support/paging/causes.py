"""Functions that each start an incident in a `Scene`."""

import json
from functools import cache, partial

import boto3
from botocore.exceptions import ClientError

from claim_check import Condition, Table, errors
from claim_check.aws import webhooks
from claim_check.messages.envelope_codec import decode
from claim_check.spec.limits import SQS_MAX_IN_FLIGHT
from claim_check.webhooks import https
from tests.support.lambda_runtime import new_entry_point
from tests.support.simulation.clock import MINUTE
from tests.support.simulation.functions import Invocation
from tests.support.simulation.hangs import Hangs
from tests.support.simulation.shop import LARGE, TENANT, Broken

# --- The consumer ---------------------------------------------------------------------------------------------------


def handler_raises(scene, error=KeyError):
    def work(*_):
        raise error("a bug")

    scene.work = work


def handler_rejects(scene):
    handler_raises(scene, Broken)


def handler_finds_another_claim(scene):
    handler_raises(scene, errors.ClaimMismatch)


def handler_rejects_after_an_idle_night(scene):
    """SQS has then stopped reporting the DLQ's metrics."""
    scene.account.wait(hours=7)
    handler_rejects(scene)


def handler_raises_after_an_old_dead_letter(scene):
    handler_rejects(scene)
    scene.send()
    scene.account.wait(hours=2)
    handler_raises(scene)


def handler_crashes(scene):
    handler_raises(scene, SystemExit)

    def invoke_new_process(event, context):
        try:
            return new_entry_point("consumer")(event, context)
        except SystemExit as error:
            raise RuntimeError("Runtime exited") from error

    scene.consumer._handler = invoke_new_process


def handler_hangs(scene):
    """Only in the mode ``ONE_MESSAGE``."""
    hangs = Hangs(scene.account, scene.monkeypatch)
    scene.work = lambda *_: hangs.hang(scene.consumer)


def condition_fails(scene):
    table = Table(scene.shop._effects_table(), partition_key="pk", sort_key="sk")
    exists = Condition(expression="attribute_exists(pk)")
    scene.work = lambda _, tx: tx.put(table, {"pk": "a", "sk": "b"}, condition=exists)


def import_is_broken(scene):
    scene.consumer.variables["CLAIM_CHECK_HANDLER"] = "missing_module:handle"


def consumer_stops(scene):
    scene.consumer.enabled = False


def consumer_stops_long_before(scene):
    consumer_stops(scene)
    scene.account.wait(hours=7)


def has_worked_before(scene):
    """Give the consumer its first metrics, and let them pass."""
    scene.send()
    scene.account.wait(minutes=1)


def consumer_stops_after_working(scene):
    has_worked_before(scene)
    consumer_stops(scene)


def function_is_throttled(scene):
    has_worked_before(scene)
    function_is_throttled_from_the_start(scene)


def function_is_throttled_from_the_start(scene):
    """Assumes that Lambda reports no ``Errors`` for a throttled request, not even zero."""

    def throttle(_event):
        scene.pager.put("AWS/Lambda", "Throttles", FunctionName=scene.consumer.name)
        return Invocation(at=scene.account.clock.now(), function=scene.consumer.name, error=RuntimeError("throttled"))

    scene.consumer.invoke = throttle


def queue_fills_with_hidden_messages(scene):
    """Too many to send, so this is only SQS's metric."""
    metric = ("AWS/SQS", "ApproximateNumberOfMessagesNotVisible", SQS_MAX_IN_FLIGHT)
    scene.account.every(MINUTE, partial(scene.pager.put, *metric, QueueName=scene.queue.name))


def endpoint_is_down(scene):
    scene.monkeypatch.setattr(webhooks, "_webhooks", cache(webhooks._webhooks.__wrapped__))  # as in a new process
    scene.monkeypatch.setattr(https._Request, "send", lambda *_: https._no_answer(ConnectionRefusedError()))
    (secret,) = scene.account.stack.of_type("AWS::SecretsManager::Secret")
    arn = boto3.client("secretsmanager").create_secret(Name=secret, SecretString="s" * 64)["ARN"]
    variables = scene.consumer.variables
    variables.update({name: arn for name, value in variables.items() if value == scene.account.stack.arn(secret)})
    added = scene.account.cli(f"webhooks add {TENANT} https://127.0.0.1/hooks --type OrderPlaced")
    assert added.exit_code == 0, added.output
    scene.send = partial(scene.publish, b"{}", content_type="application/json")


# --- Its database ---------------------------------------------------------------------------------------------------


def database_is_denied(scene):
    scene.account.fail("dynamodb")


def database_is_down(scene):
    scene.account.fail("dynamodb", code="InternalServerError", status=500)


def database_is_unstable(scene):
    """It's down for 50 of every 120 seconds, so each message completes in the end."""
    account = scene.account
    start = account.clock.now()

    def reject(service, operation, _request):
        if service == "dynamodb" and (account.clock.now() - start) % 120 < 50:
            raise ClientError({"Error": {"Code": "InternalServerError"}}, operation)

    account.before_call.append(reject)


def database_is_throttled(scene):
    def throttle(_service, operation, _request):
        if operation in {"PutItem", "UpdateItem", "TransactWriteItems"}:
            raise ClientError({"Error": {"Code": "ThrottlingException"}}, operation)

    scene.account.before_call.append(throttle)


def postgres_is_read_only(scene):
    """As after a failover, or when its disk is full."""
    with scene.shop._connect() as connection:
        connection.execute(f"ALTER DATABASE {connection.info.dbname} SET default_transaction_read_only = on")


# --- Payloads and messages ------------------------------------------------------------------------------------------


def _after_each_claim(scene, change):
    """The handler reads a payload from S3, after ``change(message, claim)``."""

    def send():
        scene.publish(LARGE)
        message = scene.queue.messages[-1]
        change(message, decode(message.body).payload)

    scene.send = send
    scene.work = lambda message, _: message.read()


def bucket_is_denied(scene):
    scene.account.fail("s3", "GetObject", "HeadObject", code="AccessDenied", status=403)
    if scene.send == scene.publish:
        _after_each_claim(scene, lambda *_: None)


def payloads_are_deleted(scene):
    _after_each_claim(scene, lambda _, claim: scene.account.aws.s3.delete_object(Bucket=claim.bucket, Key=claim.key))


def payloads_are_overwritten(scene):
    put = scene.account.aws.s3.put_object
    _after_each_claim(scene, lambda _, claim: put(Bucket=claim.bucket, Key=claim.key, Body=LARGE.upper()))


def lifecycle_is_shortened(scene):
    def shorten(_, claim):
        scene.account.buckets._properties[claim.bucket]["LifecycleConfiguration"] = {"Rules": [{"ExpirationInDays": 3}]}

    _after_each_claim(scene, shorten)


def claims_name_another_bucket(scene):
    def forge(message, claim):
        message.body = message.body.replace(claim.bucket, "another-bucket")

    _after_each_claim(scene, forge)


def last_years_messages_are_replayed(scene):
    def backdate(message, _):
        message.body = json.dumps(json.loads(message.body) | {"publishedAt": "2025-01-01T00:00:00Z"})

    _after_each_claim(scene, backdate)


def an_id_is_reused(scene):
    scene.publish(b"first", message_id="same")
    scene.account.wait(minutes=1)
    scene.send = partial(scene.publish, b"second", message_id="same")


def a_stranger_sends_text(scene):
    scene.send = partial(scene.queue.send, {"MessageBody": "hello"})


def producer_is_deployed_first(scene):
    def upgrade(message, _):
        message.body = json.dumps(json.loads(message.body) | {"eventVersion": 2})

    _after_each_claim(scene, upgrade)


# --- Publishers and routes ------------------------------------------------------------------------------------------


def sending_is_denied(scene):
    scene.account.fail("sqs", "SendMessage", "SendMessageBatch", code="AccessDenied", status=403)


def producer_function_is_denied(scene):
    sending_is_denied(scene)
    scene.send = scene.invoke_producer


def own_function_is_denied(scene):
    scene.account.function("handler").entry_point = "producer"  # stands for the function's own code
    producer_function_is_denied(scene)


def producer_function_does_not_start(scene):
    scene.account.function("producer").variables.clear()
    scene.send = scene.invoke_producer


def asynchronous_requests_fail(scene):
    function = scene.account.function("producer")
    _invoke_asynchronously(scene, function)
    producer_function_does_not_start(scene)


def uploads_do_not_start(scene):
    scene.account.function("uploads").variables.clear()
    scene.send = scene.confirm_upload


def uploads_cannot_reach_s3(scene):
    scene.account.fail("s3", code="InternalError", status=500)
    scene.send = scene.confirm_upload


def key_is_disabled(scene):
    """Each topic and rule can send to neither of its queues. They don't retry such an error."""

    def lose_events():
        for subscription in scene.account.stack.of_type("AWS::SNS::Subscription").values():
            topic = subscription["TopicArn"].rpartition(":")[2]
            scene.pager.put("AWS/SNS", "NumberOfNotificationsFailedToRedriveToDlq", TopicName=topic)
        for name, rule in _routing_rules(scene).items():
            bus = {"EventBusName": rule["EventBusName"]} if "EventBusName" in rule else {}
            scene.pager.put("AWS/Events", "InvocationsFailedToBeSentToDlq", RuleName=name, **bus)

    scene.send = lose_events


def queue_policy_denies_rules(scene):
    for rule in _routing_rules(scene).values():
        (target,) = rule["Targets"]
        target["Arn"] = target["DeadLetterConfig"]["Arn"]


def queue_policy_denies_the_bucket(scene):
    """The last of the pipeline's routes fails, and the others have never been used."""
    queue_policy_denies_rules(scene)
    scene.send = partial(scene.account.aws.s3.put_object, Bucket="drop", Key="in/orders.csv", Body=b"small")


def notifications_are_off(scene):
    for rule in _routing_rules(scene).values():
        rule["State"] = "DISABLED"


def _routing_rules(scene):
    return {name: rule for name, rule in scene.account.routes.rules.items() if "EventPattern" in rule}


def relay_is_denied(scene):
    sending_is_denied(scene)
    scene.send = scene.stage


def relay_falls_behind(scene):
    """Only Lambda's metric: the simulated stream delivers at once."""
    scene.send = scene.stage
    relay = scene.account.function("outbox_relay").name
    scene.account.every(MINUTE, partial(scene.pager.put, "AWS/Lambda", "IteratorAge", 180_000, FunctionName=relay))


def messages_are_purged(scene):
    _after_each_claim(scene, lambda *_: scene.queue.purge())


# --- Scheduled functions --------------------------------------------------------------------------------------------


def schedules_are_disabled_later(scene):
    """After a new alarm's wait for its first data."""
    scene.account.wait(minutes=30)
    schedules_are_disabled(scene)


def schedules_are_disabled(scene):
    for rule in scene.account.routes.rules.values():
        if "ScheduleExpression" in rule:
            rule["State"] = "DISABLED"


def reconciler_does_not_start(scene):
    reconciliation_does_not_start(scene, "reconciler")


def reconciliation_does_not_start(scene, entry_point="ingest_reconciliation"):
    function = scene.account.function(entry_point)
    function.variables.clear()
    function.restart()
    _invoke_asynchronously(scene, function)


def _invoke_asynchronously(scene, function):
    """Lambda sends an asynchronous invocation that keeps failing to the function's dead-letter queue."""
    undelivered = scene.account.sqs.queue(function.configuration()["DeadLetterConfig"]["TargetArn"])
    invoke = function.invoke

    def invoke_asynchronously(event):
        if invoke(event).error:
            undelivered.send({"MessageBody": json.dumps(event)})

    function.invoke = invoke_asynchronously


def failing_message_is_purged(scene):
    handler_raises(scene)
    scene.send()
    scene.account.wait(seconds=1)
    scene.queue.purge()
    scene.work = lambda *_: None


def archive_is_denied(scene):
    def send():
        scene.publish()
        scene.account.fail("s3", "PutObject", code="AccessDenied", status=403)

    handler_rejects(scene)
    scene.send = send

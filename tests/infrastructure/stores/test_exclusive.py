"""Synthesis rejects two constructs that would take each other's work, even if they share an imported resource."""

from collections.abc import Callable
from typing import Any

import aws_cdk as cdk
import pytest
from aws_cdk import aws_dsql as dsql
from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_secretsmanager as secretsmanager
from aws_cdk import aws_sqs as sqs
from aws_cdk.assertions import Template
from constructs import Construct

from claim_check_cdk import (
    ClaimCheckPipeline,
    DlqMonitor,
    InboxTable,
    InvalidSettingsError,
    KeyFilter,
    LedgerTable,
    MessageQueue,
    Outbox,
    PostgresStore,
    Reconciler,
    S3Ingest,
)
from claim_check_cdk.base.validation import Mistake
from claim_check_cdk.packaging.bundling import package_folder
from claim_check_cdk.stores.exclusive import use_alone
from tests.support.templates import accept, errors_of, make_stack, without_function

pytestmark = pytest.mark.slow

PACKAGE = package_folder("claim_check_examples")
ENV = cdk.Environment(account="111122223333", region="eu-west-1")
ELSEWHERE = cdk.Environment(account="111122223333", region="us-east-1")


def pipeline(scope: Any, construct_id: str = "Pipeline", **settings: Any) -> ClaimCheckPipeline:
    return ClaimCheckPipeline(scope, construct_id, alarms=False, **settings)


def consumer(scope: Any, construct_id: str = "Pipeline", **settings: Any) -> ClaimCheckPipeline:
    return pipeline(
        scope, construct_id, handler="claim_check_examples.documents:handle", handler_package=PACKAGE, **settings
    )


def ingest(scope: Any, construct_id: str = "Ingest", **settings: Any) -> S3Ingest:
    return S3Ingest(
        scope,
        construct_id,
        apply_put="claim_check_examples.inventory:add",
        apply_delete="claim_check_examples.inventory:remove",
        handler_package=PACKAGE,
        through="eventbridge",
        reconcile=False,
        **settings,
    )


def two_pipelines_of_one_name(app: cdk.App) -> None:
    one, two = (make_stack(name, app=app) for name in ("One", "Two"))
    pipeline(two, inbox=pipeline(one).inbox)


def two_consumers(app: cdk.App) -> None:
    one, two = (make_stack(name, app=app) for name in ("One", "Two"))
    consumer(two, "Other", queue=consumer(one).queue)


def two_kinds_of_consumers(app: cdk.App) -> None:
    one, two = (make_stack(name, app=app) for name in ("One", "Two"))
    ingest(two, queue=consumer(one).queue)


def two_ledgers_in_one(app: cdk.App) -> None:
    one, two = (make_stack(name, app=app) for name in ("One", "Two"))
    bucket, ledger = s3.Bucket(one, "Bucket", bucket_name="incoming"), LedgerTable(one, "Ledger")
    ingest(one, bucket=bucket, ledger=ledger)
    imported = s3.Bucket.from_bucket_name(two, "Bucket", "incoming")
    ingest(two, "Other", bucket=imported, ledger=ledger, manage_notifications=False)


def two_samplers(app: cdk.App) -> None:
    stack = make_stack("Two", app=app)
    dlq = MessageQueue(stack, "First").dead_letter_queue
    for name in ("One", "Two"):
        queue = MessageQueue(stack, f"{name}Queue", dead_letter_queue=dlq)
        DlqMonitor(stack, name, queue=queue, consumer_name=name)


def two_reconcilers(app: cdk.App) -> None:
    one, two = (make_stack(name, app=app) for name in ("One", "Two"))
    for scope in (one, two, Construct(two, "Nested")):
        made = pipeline(scope)
        Reconciler(scope, "Reconciler", bucket=made.bucket, consumers=[made])


def two_outboxes_in_one_database(app: cdk.App) -> None:
    stack = make_stack("Two", app=app)
    cluster = dsql.CfnCluster(stack, "Cluster")
    target = pipeline(stack)
    for name in ("One", "Other"):
        Outbox(stack, name, store=PostgresStore(cluster, user=name.lower()), destinations={"mail": target})


@pytest.mark.parametrize(
    "make, says",
    [
        (
            two_pipelines_of_one_name,
            r"'Two/Pipeline' .*\n.* consumer_name = 'Pipeline': 'One/Pipeline' has the same name .* Fix: give",
        ),
        (two_consumers, r"'Two/Other' .*\n.* queue = 'One/Pipeline/Queue/Queue': 'One/Pipeline' already receives"),
        (
            two_kinds_of_consumers,
            r"'Two/Ingest' .*\n.* queue = 'One/Pipeline/Queue/Queue': 'One/Pipeline' already receives",
        ),
        (two_ledgers_in_one, r"'Two/Other' .*\n.* ledger = 'One/Ledger/Table': 'One/Ingest' records the same objects"),
        (two_reconcilers, r"'Two/Nested/Reconciler' .*\n.* name = 'Reconciler': 'Two/Reconciler' has the same name"),
        (two_outboxes_in_one_database, r"'Two/Other' .*\n.* name = 'mail': 'Two/One' has a destination with this name"),
        (two_samplers, r"'Two/Two' .*\n.* queue = .*First/DeadLetterQueue': 'Two/One' already receives"),
    ],
)
def test_the_error_names_both_constructs_when_they_share_a_resource_that_only_one_may_use(
    make: Callable[[cdk.App], None], says: str
) -> None:
    with pytest.raises(InvalidSettingsError, match=says):
        make(cdk.App())


def test_an_inbox_a_ledger_and_a_filtered_bucket_can_be_shared() -> None:
    stack = make_stack()
    inbox, ledger, bucket = InboxTable(stack, "Inbox"), LedgerTable(stack, "Ledger"), s3.Bucket(stack, "Bucket")
    for name in ("One", "Two"):
        consumer(stack, name, inbox=inbox)
        ingest(stack, f"{name}Ingest", ledger=ledger)
        ingest(stack, f"{name}Follower", bucket=bucket, filters=[KeyFilter(prefix=name)], ledger=ledger)


def use(scope: cdk.Stack, construct_id: str, resource: cdk.IResource) -> None:
    user = Construct(scope, construct_id)
    use_alone(user, "messages", resource, conflict=Mistake("queue", "it", "has it", "take another"))


@pytest.mark.parametrize(
    "made, imported",
    [
        (
            lambda stack: sqs.Queue(stack, "Made", queue_name="orders"),
            lambda stack, _: sqs.Queue.from_queue_arn(stack, "Same", "arn:aws:sqs:eu-west-1:111122223333:orders"),
        ),
        (
            lambda stack: sqs.Queue(stack, "Made"),
            lambda stack, made: sqs.Queue.from_queue_arn(stack, "Same", made.queue_arn),
        ),
        (
            lambda stack: dynamodb.Table.from_table_name(stack, "Made", "inbox"),
            lambda stack, _: dynamodb.Table.from_table_name(stack, "Same", "inbox"),
        ),
        (
            lambda stack: InboxTable(stack, "Made").table,
            lambda stack, made: dynamodb.Table.from_table_name(stack, "Same", made.table_name),
        ),
    ],
)
@pytest.mark.parametrize("env", [None, ENV])
def test_a_conflict_is_detected_through_an_import_of_the_same_resource(
    made: Any, imported: Any, env: cdk.Environment | None
) -> None:
    app = cdk.App()
    one, two = make_stack("One", app=app, env=ENV), make_stack("Two", app=app, env=env)
    resource = made(one)
    use(one, "First", resource)
    with pytest.raises(InvalidSettingsError, match=r"'Two/Second' .*\n.*'One/First' has it"):
        use(two, "Second", imported(two, resource))


def by_name(scope, name):
    return s3.Bucket.from_bucket_name(scope, f"Imported{len(scope.node.children)}", name)


def by_arn(scope, arn):
    return s3.Bucket.from_bucket_arn(scope, f"Imported{len(scope.node.children)}", arn)


def made_and(refer, **settings):
    def both(stack):
        bucket = s3.Bucket(stack, "Bucket", **settings)
        return bucket, refer(stack, bucket)

    return both


ONE_BUCKET = {
    "by name twice": lambda stack: (by_name(stack, "photos"), by_name(stack, "photos")),
    "by name and by ARN": lambda stack: (by_name(stack, "photos"), by_arn(stack, "arn:aws:s3:::photos")),
    "in two Regions": lambda stack: (
        by_name(stack, "photos"),
        by_name(make_stack("Other", app=stack.node.root, env=ELSEWHERE), "photos"),
    ),
    "by one token": lambda stack: [by_name(stack, name) for name in [cdk.Fn.import_value("Photos")] * 2],
    "made, and by name": made_and(lambda stack, _: by_name(stack, "photos"), bucket_name="photos"),
    "made, and by its attribute": made_and(lambda stack, made: by_name(stack, made.bucket_name), bucket_name="photos"),
    "made, and by its ARN": made_and(lambda stack, made: by_arn(stack, made.bucket_arn)),
}


@pytest.mark.parametrize("references", ONE_BUCKET)
def test_an_ingest_cannot_write_to_the_bucket_that_it_watches(references):
    stack = make_stack(env=ENV)
    followed, written = ONE_BUCKET[references](stack)
    made = ingest(stack, bucket=followed, manage_notifications=False)
    with pytest.raises(InvalidSettingsError, match="would be ingested too"):
        made.grant_handler_objects(written, prefix="thumbnails/")


def test_s3_ingest_rejects_a_write_grant_on_its_source_bucket_even_if_imported_by_name():
    stack = make_stack(env=ENV)
    made = ingest(stack)
    with pytest.raises(InvalidSettingsError, match="would be ingested too"):
        made.grant_handler_objects(by_name(stack, made.bucket.node.default_child.bucket_name), prefix="thumbnails/")


@pytest.mark.parametrize("name", [str, cdk.Fn.import_value], ids=["names", "exports"])
def test_s3_ingest_allows_a_write_grant_when_the_source_and_target_are_different_imported_buckets(name):
    stack = make_stack(env=ENV)
    made = ingest(stack, bucket=by_name(stack, name("photos")), manage_notifications=False)
    assert made.grant_handler_objects(by_name(stack, name("thumbnails")), prefix="").success


def test_resources_with_the_same_name_in_different_environments_do_not_conflict() -> None:
    app = cdk.App()
    for name, env in (("One", ENV), ("Two", ELSEWHERE)):
        stack = make_stack(name, app=app, env=env)
        use(stack, "Imported", dynamodb.Table.from_table_name(stack, "Inbox", "inbox"))
    for name in ("Development", "Production"):
        stack = make_stack(name, app=app)
        use(stack, "Made", sqs.Queue(stack, "Queue", queue_name="orders"))


def secret_of(stack):
    return secretsmanager.Secret.from_secret_name_v2(stack, "Secret", "shop/app")


@pytest.mark.parametrize(
    "inbox, is_required",
    [
        (lambda stack: {"inbox": dynamodb.Table.from_table_name(stack, "Table", "inbox")}, True),
        (lambda stack: {"store": PostgresStore(secret_of(stack))}, True),
        (lambda stack: {"store": PostgresStore(dsql.CfnCluster(stack, "Dsql"), user="app")}, False),
        (lambda stack: {"inbox": InboxTable(stack, "Inbox")}, False),
    ],
)
def test_an_inbox_that_another_app_could_share_requires_a_consumer_name(inbox, is_required):
    unnamed, named = make_stack(bare=True), make_stack(bare=True)
    without_function(unnamed, **inbox(unnamed))
    errors = errors_of(unnamed, "consumer-name")
    assert ["consumer_name='Tested'" in error for error in errors] == [True] * is_required

    without_function(named, consumer_name="Tested", **inbox(named))
    accept(unnamed, "consumer-name")
    assert Template.from_stack(named).to_json() == Template.from_stack(unnamed).to_json()

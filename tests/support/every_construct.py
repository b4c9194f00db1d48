"""An app with every construct, which runs on any supported CDK.

As a script, it writes its assembly to the folder in the first argument. It then runs the apps in the other arguments,
which saves starting the CDK for each.
"""

import json
import runpy
import sys
from functools import partial
from pathlib import Path
from unittest import mock

import aws_cdk as cdk
from aws_cdk import aws_dsql as dsql
from aws_cdk import aws_dynamodb as dynamodb
from aws_cdk import aws_ec2 as ec2
from aws_cdk import aws_iam as iam
from aws_cdk import aws_kms as kms
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_secretsmanager as secretsmanager
from aws_cdk import aws_sns as sns

import claim_check_cdk as claims
from tests.support.fargate import add_worker, make_service

ROOT = Path(__file__).parents[2]
HANDLER = "invoices.handler:handle"
CODE = {"handler_package": ROOT / "docs/examples/first_pipeline/invoices"}


def make_app(output):
    flags = json.loads((ROOT / "ops/claim_check_ops/project/cdk.json").read_text())["context"]
    same_everywhere = {"@aws-cdk/core:defaultCrossStackReferences": "strong", "aws:cdk:bundling-stacks": []}
    app = cdk.App(outdir=str(output), context=flags | same_everywhere)
    storage = cdk.Stack(app, "Storage")
    logs = claims.AccessLogBucket(storage, "Logs").bucket
    payloads = claims.PayloadBucket(storage, "Payloads", access_logs_bucket=logs)
    add_messaging(cdk.Stack(app, "Messaging"), payloads, logs)
    add_files(cdk.Stack(app, "Files"), s3.Bucket(storage, "Named", bucket_name="named", enforce_ssl=True))
    add_network(cdk.Stack(app, "Network"), logs)
    add_global_table(cdk.Stack(app, "Tables"))
    for stack in app.node.children:
        cdk.Annotations.of(stack).acknowledge_warning("claim-check:silent-alarms")
    return app


def add_global_table(stack):
    key = dynamodb.Attribute(name="pk", type=dynamodb.AttributeType.STRING)
    table = dynamodb.TableV2(stack, "Table", partition_key=key, time_to_live_attribute="ttl")
    table.add_global_secondary_index(index_name="earlier", partition_key=key)
    for name in ("Inbox", "SecondInbox"):
        claims.InboxTable(stack, name, table=table, time_to_live=cdk.Duration.days(40))
    table.add_global_secondary_index(index_name="later", partition_key=key)


def add_messaging(stack, payloads, logs):
    topic = sns.Topic(stack, "Topic", enforce_ssl=True)
    alarm_topic = claims.AlarmTopic(stack, "AlarmTopic", emails=["oncall@example.com"]).topic
    pipeline = claims.ClaimCheckPipeline(
        stack, "Pipeline", handler=HANDLER, bucket=payloads, isolate_tenants=True, alarm_topic=alarm_topic, **CODE
    )
    pipeline.grant_handler_table(claims.DomainTable(stack, "Table").table, ["put"])
    pipeline.subscribe(topic)
    outbox = claims.Outbox(stack, "Outbox", destinations={"pipeline": pipeline})
    function = claims.ClaimCheckFunction(stack, "Function", handler="invoices.handler.handle", **CODE)
    claims.LibraryLayer(stack, "Library", function=function.function)
    function.acknowledge_no_dead_letter_queue("Sync.")
    outbox.grant_stage(function)
    claims.ProducerFunction(stack, "Producer", pipeline=pipeline)
    claims.UploadApi(stack, "Uploads", pipeline=pipeline)
    claims.Reconciler(stack, "Reconciler", bucket=payloads, consumers=[pipeline], outboxes=[outbox])
    archive = claims.ArchiveOptions(access_logs_bucket=logs)
    claims.DlqMonitor(stack, "Monitor", queue=pipeline.queue, consumer_name="Pipeline", archive=archive)
    claims.PipelineDashboard(stack, "Dashboard", pipeline=pipeline)
    claims.WebhookDelivery(stack, "Webhooks", access_logs_bucket=logs)


def add_files(stack, named):
    logs = claims.AccessLogBucket(stack, "Logs").bucket
    protected = {"access_logs_bucket": logs, "encryption_key": kms.Key(stack, "Key", enable_key_rotation=True)}
    claims.S3Ingest(stack, "Ingest", apply_put=HANDLER, apply_delete=HANDLER, **protected, **CODE)
    watched = s3.Bucket.from_bucket_name(stack, "Watched", "watched")
    claims.S3Ingest(
        stack, "Mirror", apply_put=HANDLER, apply_delete=HANDLER, bucket=watched, manage_notifications=False, **CODE
    )
    senders = claims.ExtendedClientBucket(stack, "Senders", access_logs_bucket=logs)
    foreign = claims.ForeignMessages(tenant_id="acme", event_type="Sent", buckets=[senders], allow_unverified=True)
    pipeline = claims.ClaimCheckPipeline(stack, "Pipeline", handler=HANDLER, foreign=foreign, **protected, **CODE)
    imported = s3.Bucket.from_bucket_name(stack, "Imported", "imported")
    pipeline.load_from(imported, tenant_id="acme", prefix="acme/", once_per="name")
    pipeline.load_from(s3.Bucket(stack, "Drops", enforce_ssl=True), tenant_id="globex", once_per="name")
    pipeline.load_from(named, tenant_id="initech", once_per="name")
    publisher = iam.Role(stack, "Publisher", assumed_by=iam.AccountRootPrincipal())
    tenants = [f"tenant-{number}" for number in range(30)]  # enough for the CDK to add an overflow policy
    pipeline.bucket.grant_read(publisher, tenants=tenants, event_types=["Sent"])
    pipeline.grant_publish(publisher, tenants=tenants, event_types=["Written"])
    cdk.RemovalPolicies.of(stack).destroy()


def add_network(stack, logs):
    vpc = ec2.Vpc.from_vpc_attributes(
        stack, "Vpc", vpc_id="vpc-1", availability_zones=["a"], private_subnet_ids=["subnet-1"]
    )
    store = claims.PostgresStore(secretsmanager.Secret.from_secret_name_v2(stack, "Secret", "db"), vpc=vpc)
    claims.PostgresMigration(stack, "Migration", store=store)
    fifo = claims.FifoOptions(on_poison="dead-letter")
    claims.ClaimCheckPipeline(
        stack, "Sql", consumer_name="Sql", handler=HANDLER, store=store, fifo=fifo, access_logs_bucket=logs, **CODE
    )
    serverless = claims.PostgresStore(dsql.CfnCluster(stack, "Dsql"), user="app")
    claims.ClaimCheckPipeline(stack, "Serverless", handler=HANDLER, store=serverless, access_logs_bucket=logs, **CODE)
    add_worker(claims.ClaimCheckPipeline(stack, "Scans", access_logs_bucket=logs), make_service(stack, vpc=vpc))


def main(output, *scripts):
    make_app(output / "make_app").synth()
    for script in scripts:
        sys.path.insert(0, str(script.parent))
        with mock.patch.object(cdk, "App", partial(cdk.App, outdir=str(output / script.parent.name))):
            runpy.run_path(str(script), run_name="__main__")


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))

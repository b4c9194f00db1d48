"""The CDK app that `make test-aws` deploys: one stack with each feature, and queues for observing AWS itself."""

import json
from pathlib import Path

import aws_cdk as cdk
from aws_cdk import aws_events as events
from aws_cdk import aws_iam as iam
from aws_cdk import aws_s3 as s3
from aws_cdk import aws_sns as sns
from aws_cdk import aws_sqs as sqs

from claim_check_cdk import (
    ClaimCheckFunction,
    ClaimCheckPipeline,
    DomainTable,
    FifoOptions,
    Outbox,
    ProducerFunction,
    S3Ingest,
    UploadApi,
)
from claim_check_ops.local.cdk_cli import LOCAL_CONTEXT
from tests.aws.names import DESCRIPTION, DROPPED_PREFIX, OBSERVED_PREFIX, OBSERVED_SOURCE, UPGRADED_PREFIX, asset_prefix
from tests.support.templates import app_context

CODE = Path(__file__).parent / "functions" / "aws_test"
FIFO = FifoOptions(on_poison="dead-letter")


def synthesize(account, name, folder, *, is_upgraded):
    """Write the cloud assembly to a folder, and return the template's resources.

    Unless ``is_upgraded``, one bucket turns on EventBridge as ``load_from`` did in 0.22.
    """
    app = cdk.App(context=app_context() | (LOCAL_CONTEXT if account.is_emulator else {}), outdir=str(folder))
    stack = AwsTestStack(
        app,
        name,
        description=DESCRIPTION,
        env=cdk.Environment(account=account.id, region=account.region),
        # Assets are named by their content. Without a prefix, removing them could break another deployment.
        synthesizer=cdk.DefaultStackSynthesizer(bucket_prefix=asset_prefix(name)),
    )
    if not is_upgraded:
        bucket = stack.upgraded.node.default_child
        bucket.add_property_override("NotificationConfiguration.EventBridgeConfiguration", {"EventBridgeEnabled": True})
    cdk.RemovalPolicies.of(stack).destroy()
    cdk.Annotations.of(stack).acknowledge_warning("claim-check:silent-alarms")  # the checks read the alarms
    app.synth()
    return json.loads((folder / stack.template_file).read_text(encoding="utf-8"))["Resources"]


class AwsTestStack(cdk.Stack):
    def __init__(self, scope, name, **options):
        super().__init__(scope, name, **options)
        self._results = DomainTable(self, "Results").table
        self._consumer_options = {
            "handler_package": CODE,
            "handler_environment": {"RESULTS_TABLE": self._results.table_name, "POWERTOOLS_LOG_LEVEL": "DEBUG"},
            # A new account can run only ten functions at once. A throttled batch returns after six timeouts.
            "max_concurrency": 2,
            "timeout": cdk.Duration.seconds(30),
        }
        self._bus = events.EventBus(self, "Bus", event_bus_name=name)
        self._drops = self._bucket("Drops")
        self.upgraded = self._bucket("Upgraded")
        self._output(Results=self._results.table_name, Bus=self._bus.event_bus_name)
        self._add_observer()
        self._add_standard_pipeline()
        self._pipeline("Fifo", fifo=FIFO, batch_size=10)
        one_message = self._pipeline("OneMessage")  # no topic or outbox, which would lengthen its retention
        self._output(DeadLettersAlarm=one_message.alarms.alarms["DeadLetters"].alarm_name)
        self._add_ingest("Notified", batch_size=10)
        self._add_ingest("Bridged", through="eventbridge", fifo=FIFO)
        self._add_bare_queues()
        self._function("CannotStart", "cannot_start.handle")
        self._function("NeverRuns", "cannot_start.handle")

    def _add_standard_pipeline(self):
        pipeline = self._pipeline("Standard", max_batching_window=cdk.Duration.seconds(2))
        topic = sns.Topic(self, "Topic", enforce_ssl=True)
        pipeline.subscribe(topic)
        pipeline.subscribe(self._bus)
        pipeline.load_from(self._drops, prefix=DROPPED_PREFIX, tenant_id="partner", once_per="name")
        pipeline.load_from(self.upgraded, prefix=UPGRADED_PREFIX, tenant_id="partner", once_per="name")
        for name, destination in {"QueueProducer": None, "TopicProducer": topic, "BusProducer": self._bus}.items():
            producer = ProducerFunction(self, name, pipeline=pipeline, topic=destination, handler_package=CODE)
            self._output(**{name: producer.function.function_name})
        outbox = Outbox(self, "Outbox", destinations={"standard": pipeline}, handler_package=CODE)
        outbox.grant_stage(self._function("Stager", "producers.stage", environment=outbox.stage_environment()))
        self._output(
            Relay=outbox.relay.function.function_name,
            ChecksumAlarm=pipeline.alarms.alarms["Tampering"].alarm_name,
            OutboxLagAlarm=outbox.alarms["OutboxLag"].alarm_name,
            UploadApi=UploadApi(self, "Uploads", pipeline=pipeline, handler_package=CODE).url,
        )

    def _bucket(self, name):
        bucket = s3.Bucket(
            self,
            name,
            versioned=True,
            enforce_ssl=True,
            auto_delete_objects=True,
            removal_policy=cdk.RemovalPolicy.DESTROY,
        )
        self._output(**{name: bucket.bucket_name})
        return bucket

    def _pipeline(self, name, **options):
        pipeline = ClaimCheckPipeline(
            self, name, handler="aws_test.handlers:handle", **self._consumer_options, **options
        )
        pipeline.grant_handler_table(self._results, ["update"])
        pipeline.add_producer(self._function(f"{name}Publisher", "producers.publish").function)
        self._output(**{f"{name}Consumer": pipeline.function.function_name})
        return pipeline

    def _add_ingest(self, name, **options):
        ingest = S3Ingest(
            self,
            name,
            apply_put="aws_test.handlers:apply_put",
            apply_delete="aws_test.handlers:apply_delete",
            versioned=True,
            reconcile=False,  # it would make up for a lost event
            **self._consumer_options,
            **options,
        )
        ingest.grant_handler_table(self._results, ["update"])
        self._output(**{f"{name}Bucket": ingest.bucket.bucket_name})

    def _add_observer(self):
        """Add a queue that gets events exactly as S3 and EventBridge send them."""
        queue = sqs.Queue(self, "Observer", enforce_ssl=True)
        target = {"id": "Observer", "arn": queue.queue_arn}
        objects = {"bucket": {"name": [self._drops.bucket_name]}, "object": {"key": [{"prefix": OBSERVED_PREFIX}]}}
        events.CfnRule(
            self,
            "ObservedObjects",
            event_pattern={"source": ["aws.s3"], "detail": objects},
            targets=[events.CfnRule.TargetProperty(**target)],
        )
        events.CfnRule(
            self,
            "ObservedDetails",
            event_bus_name=self._bus.event_bus_name,
            event_pattern={"source": [OBSERVED_SOURCE]},
            targets=[events.CfnRule.TargetProperty(**target, input_path="$.detail")],
        )
        # The bucket needs this policy first, so the policy can't refer to the bucket or its rule.
        senders = {
            "s3.amazonaws.com": {"StringEquals": {"aws:SourceAccount": self.account}},
            "events.amazonaws.com": {
                "ArnLike": {"aws:SourceArn": self.format_arn(service="events", resource="rule", resource_name="*")}
            },
        }
        for service, conditions in senders.items():
            queue.add_to_resource_policy(
                iam.PolicyStatement(
                    actions=["sqs:SendMessage"],
                    principals=[iam.ServicePrincipal(service)],
                    resources=[queue.queue_arn],
                    conditions=conditions,
                )
            )
        # S3 sends its test event when it gets this configuration. No check causes the event that it names.
        bucket = self._drops.node.default_child
        notification = {"Event": "s3:ObjectRestore:Completed", "Queue": queue.queue_arn}
        bucket.add_property_override("NotificationConfiguration.QueueConfigurations", [notification])
        bucket.node.add_dependency(queue.node.find_child("Policy"))
        self._output(Observer=queue.queue_url)

    def _add_bare_queues(self):
        """Add queues that only one check each reads."""
        moved_to = sqs.Queue(self, "MovedTo", fifo=True)
        after_one_receive = sqs.DeadLetterQueue(queue=moved_to, max_receive_count=1)
        self._output(
            MovedToQueue=moved_to.queue_url,
            MovedFromQueue=sqs.Queue(self, "MovedFrom", fifo=True, dead_letter_queue=after_one_receive).queue_url,
            RepeatedQueue=sqs.Queue(self, "Repeated", fifo=True).queue_url,
            HiddenQueue=sqs.Queue(self, "Hidden").queue_url,
            UnusedQueue=sqs.Queue(self, "Unused").queue_url,
        )

    def _function(self, name, handler, **options):
        function = ClaimCheckFunction(self, name, handler=f"aws_test.{handler}", handler_package=CODE, **options)
        self._output(**{name: function.function.function_name})
        return function

    def _output(self, **values):
        for name, value in values.items():
            cdk.CfnOutput(self, f"{name}Output", key=f"Test{name}", value=value)

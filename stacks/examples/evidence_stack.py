"""The *evidence* example: a topic delivers each uploaded case file to several consumers with least-privilege access.

Four pipelines register each file, scan it for malware, extract its text, and index that text. `extract_text` publishes
the text as a second event, so it can access every tenant's text. Each file is stored once, and kept for as long as a
message could refer to it. With the topic's retries and a 30-day archive, that is 151 days.

To send your own file, run `make local`, and use the stack's output `UploadFunctionName`:

    claim-check --local send statement.pdf --tenant acme --type EvidenceFiled --function FUNCTION

Before you build on the example:

- `scan` detects only the EICAR test virus, and `extract_text` can't read scanned pages. Plug in your own scanner and
  OCR service. A file that isn't declared as `application/pdf` is never indexed.
- An upload can repeat an ID, so check that the `scan` and `file` rows have the same `sha256`. To rescan, preview a
  rerun, and delete the `scan` row only if the event is listed.
- `extract_text` loads the whole PDF into memory, so raise its `memory_size_mib` for large files.
- `index` stores words of three or more characters, lowercased and normalized to Unicode NFKC. Normalize your search
  terms the same way. It dead-letters a document with more than about 100,000 distinct words.
"""

from pathlib import Path
from typing import Any

from aws_cdk import Annotations, CfnOutput, Stack
from aws_cdk.aws_sns import Topic
from constructs import Construct

import claim_check_examples
from claim_check_cdk import (
    AccessLogBucket,
    AlarmTopic,
    ArchiveOptions,
    ClaimCheckPipeline,
    DlqMonitor,
    DomainTable,
    PayloadBucket,
    PipelineDashboard,
    UploadApi,
    WebhookDelivery,
)
from claim_check_examples.evidence import EVIDENCE_FILED, EVIDENCE_TABLE, TEXT_EXTRACTED, TEXT_PUBLISHER
from stacks.settings import Settings

HANDLER_PACKAGE = Path(claim_check_examples.__file__).parent


class EvidenceStack(Stack):
    """A topic, the pipelines and webhooks that subscribe to it, and the API that clients use to upload files.

    A pipeline can read only payloads of the event type that it accepts, and only for the current message's tenant.
    """

    def __init__(self, scope: Construct, construct_id: str, *, settings: Settings, **kwargs: Any) -> None:
        kwargs.setdefault("env", settings.env)
        super().__init__(scope, construct_id, **kwargs)

        alarm_topic = AlarmTopic(self, "AlarmTopic", emails=settings.alarm_emails, require_email=True).topic
        topic = Topic(self, "Events", enforce_ssl=True)
        table = DomainTable(self, "Evidence", sort_key="sk").table
        access_logs = AccessLogBucket(self, "AccessLogs").bucket
        bucket = PayloadBucket(self, "Payloads", access_logs_bucket=access_logs)

        def subscriber(
            name: str, event_type: str, *, variables: dict[str, str] | None = None, **options: Any
        ) -> ClaimCheckPipeline:
            """Create a pipeline that runs the handler ``name`` for the topic's events of one type."""
            pipeline = ClaimCheckPipeline(
                self,
                name,
                handler=f"claim_check_examples.evidence:{name}",
                handler_package=HANDLER_PACKAGE,
                handler_environment={EVIDENCE_TABLE: table.table_name, **(variables or {})},
                event_types={event_type: [1]},
                bucket=bucket,
                max_concurrency=settings.max_concurrency,
                retry_for=settings.retry_for,
                retention=settings.retention,
                dead_letter_retention=settings.dead_letter_retention,
                alarm_topic=alarm_topic,
                log_retention=settings.log_retention,
                **options,
            )
            pipeline.grant_handler_table(table, ["put"])
            pipeline.subscribe(topic)
            return pipeline

        register = subscriber("register", EVIDENCE_FILED, payload_access="none")
        scan = subscriber("scan", EVIDENCE_FILED, isolate_tenants=True)
        index = subscriber("index", TEXT_EXTRACTED, isolate_tenants=True)

        # This handler publishes each file's text as a new event, for `index`.
        publisher = self.to_json_string(index.producer_environment(topic=topic))
        extract_text = subscriber(
            "extract_text",
            EVIDENCE_FILED,
            variables={TEXT_PUBLISHER: publisher},
            isolate_tenants=True,
            requirements_lock=HANDLER_PACKAGE / "requirements.lock",  # the PDF library
        )
        # Those packages are all public, so it does no harm that uv ignores any index that is configured for pip.
        Annotations.of(extract_text).acknowledge_warning("claim-check:package-index")
        index.grant_publish(extract_text.function, event_types=[TEXT_EXTRACTED], topic=topic)
        # That grant also lets the function read every tenant's extracted text. The original files stay isolated.
        Annotations.of(extract_text).acknowledge_warning("claim-check:tenant-isolation")

        # Each archive keeps its pipeline's dead-lettered messages for another 30 days.
        monitors = {
            pipeline: DlqMonitor(
                pipeline,
                "DlqArchive",
                queue=pipeline.queue,
                inbox=pipeline.inbox,
                consumer_name=pipeline.consumer_name,
                archive=ArchiveOptions(access_logs_bucket=access_logs),
                handler_package=HANDLER_PACKAGE,
                alarm_topic=alarm_topic,
                log_retention=settings.log_retention,
            )
            for pipeline in (register, scan, index, extract_text)
        }

        webhooks = WebhookDelivery(
            self,
            "Webhooks",
            event_types={EVIDENCE_FILED: [1]},
            bucket=bucket,
            max_concurrency=settings.max_concurrency,
            handler_package=HANDLER_PACKAGE,
            alarm_topic=alarm_topic,
            log_retention=settings.log_retention,
        )
        webhooks.pipeline.subscribe(topic)

        uploads = UploadApi(
            self,
            "UploadApi",
            pipeline=register,
            topic=topic,
            handler_package=HANDLER_PACKAGE,
            alarm_topic=alarm_topic,
            log_retention=settings.log_retention,
        )

        # The dashboard has graphs for `scan`, and the alarms of the whole stack.
        dashboard = PipelineDashboard(self, "Dashboard", pipeline=scan, publishers=[uploads.service])
        others = (register, index, extract_text, webhooks.pipeline)
        dashboard.add_alarms([alarm for pipeline in others for alarm in pipeline.alarms.alarms.values()])
        dashboard.add_alarms(uploads.alarms.values())
        dashboard.add_dead_letters(monitors[scan])
        dashboard.add_alarms([alarm for monitor in monitors.values() for alarm in monitor.alarms.values()])

        CfnOutput(self, "AlarmTopicArn", value=alarm_topic.topic_arn)
        CfnOutput(self, "DashboardName", value=dashboard.dashboard.ref)
        CfnOutput(self, "EvidencePublisher", value=publisher)
        CfnOutput(self, "EvidenceTableName", value=table.table_name)
        CfnOutput(self, "RegisterFunctionName", value=register.function.function_name)
        CfnOutput(self, "UploadApiUrl", value=uploads.url)
        CfnOutput(self, "UploadFunctionName", value=uploads.function.function_name)
        CfnOutput(self, "WebhookFunctionName", value=webhooks.pipeline.function.function_name)

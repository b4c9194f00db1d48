"""Keeps the resources that the ``Documents`` stack had in version 0.1. Skip this file unless you deployed 0.1."""

from __future__ import annotations

from typing import Any

from aws_cdk import CfnOutput
from constructs import Construct

from claim_check_cdk import ArchiveOptions, DlqMonitor, UploadApi
from stacks.plain_stack import CONSUMER, PlainStack
from stacks.settings import Settings


class UpgradableStack(PlainStack):
    """A `PlainStack` that can keep two resources from version 0.1: the upload API and the DLQ archive.

    The stack keeps them if ``Settings.keeps_0_1`` is set. Each of the two lengthens the time for which the pipeline
    keeps payloads, so removing them would also make existing payloads expire sooner.
    """

    def __init__(self, scope: Construct, construct_id: str, *, settings: Settings, **stack: Any) -> None:
        """Create the resources of the base class, `PlainStack`.

        A subclass must call `_keep_resources_from_0_1` after adding its own resources.
        """
        self._keeps_0_1 = settings.keeps_0_1  # the base class calls `_publishers`, which reads it
        super().__init__(scope, construct_id, settings=settings, **stack)

    def _publishers(self) -> list[str]:
        """Return the names of the services that publish events, and create the version 0.1 upload API if it's kept.

        The dashboard shows the metrics of these services. The upload API is one of them, so the API has to be created
        before its name can be returned.
        """
        if not self._keeps_0_1:
            return super()._publishers()
        self._uploads = UploadApi(self, "UploadApi", pipeline=self.pipeline, **self.common)
        return [*super()._publishers(), self._uploads.service]

    def _keep_resources_from_0_1(self) -> None:
        """Create version 0.1's S3 archive of dead-lettered messages, if ``Settings.keeps_0_1`` is set.

        Also add dashboard widgets and stack outputs, both for that archive and for version 0.1's upload API.
        """
        if not self._keeps_0_1:
            return
        monitor = DlqMonitor(
            self,
            "DlqArchive",
            queue=self.pipeline.queue,
            inbox=self.pipeline.inbox,
            consumer_name=CONSUMER,
            archive=ArchiveOptions(access_logs_bucket=self.access_logs),
            **self.common,
        )
        self.dashboard.add_alarms(self._uploads.alarms.values())
        self.dashboard.add_dead_letters(monitor)
        assert monitor.archive_bucket is not None  # noqa: S101 - the monitor was created with an archive
        CfnOutput(self, "ArchiveBucketName", value=monitor.archive_bucket.bucket_name)
        CfnOutput(self, "ArchiveFunctionName", value=monitor.function.function_name)
        CfnOutput(self, "UploadApiUrl", value=self._uploads.url)
        CfnOutput(self, "UploadFunctionName", value=self._uploads.function.function_name)

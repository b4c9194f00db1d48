"""Builds the upload API from its settings and AWS clients."""

from claim_check.aws.powertools import default_runtime
from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import Clients, shared
from claim_check.publish.wiring import WITHIN_A_REQUEST, producer
from claim_check.runtime import Runtime
from claim_check.settings import UploadSettings
from claim_check.uploads.api import UploadApi
from claim_check.uploads.grants import Uploads
lazy from claim_check.uploads.quota import hourly_quota


def upload_api(
    settings: UploadSettings, *, clients: Clients | None = None, runtime: Runtime | None = None
) -> UploadApi:
    clients = clients or shared()
    runtime = runtime or default_runtime(settings, "uploads")
    quota = None
    if settings.upload_quota and settings.upload_quota_table:
        quota = hourly_quota(
            clients.dynamodb,
            settings.upload_quota_table,
            settings.upload_quota,
            now=runtime.now,
            name=settings.upload_quota_name,
        )
    uploads = Uploads(
        S3ObjectStore(clients.s3, signer=clients.s3_signing),
        producer(settings, clients=clients, runtime=runtime, retry=WITHIN_A_REQUEST),
        settings,
        runtime=runtime,
        quota=quota,
    )
    return UploadApi(uploads, runtime=runtime, tenant_claim=settings.upload_tenant_claim)

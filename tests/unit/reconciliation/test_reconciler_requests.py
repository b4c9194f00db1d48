"""The reconciler has no grant on the bucket's KMS key, so its requests must not need one."""

import boto3
from botocore.stub import Stubber

from claim_check.aws.session import Clients
from claim_check.aws.wiring import payload_reconciliation
from claim_check.runtime import Runtime
from claim_check.settings import ReconcilerSettings


def test_the_reconciler_looks_for_a_payload_without_asking_for_its_checksum():
    clients = Clients(boto3.Session(aws_access_key_id="test", aws_secret_access_key="test", region_name="eu-west-1"))
    settings = ReconcilerSettings(name="payloads", bucket="bucket", inboxes={"orders": "inbox"}, table="state")
    reconciliation = payload_reconciliation(settings, clients=clients, runtime=Runtime())
    with Stubber(clients.s3) as s3:
        request = {"Bucket": "bucket", "Key": "key"}
        s3.add_client_error("head_object", "404", http_status_code=404, expected_params=request)
        assert reconciliation._objects.head(bucket="bucket", key="key") is None

"""Builds what a `PayloadStore` needs from AWS."""

lazy import boto3

from claim_check.aws.s3 import S3ObjectStore
from claim_check.aws.session import clients_for, shared
from claim_check.payloads.objects import ObjectStore
from claim_check.payloads.ranges import ReadAhead


def payload_objects(boto3_session: boto3.Session | None = None) -> ObjectStore:
    clients = clients_for(boto3_session) or shared()
    return S3ObjectStore(clients.s3, read_ahead=ReadAhead())

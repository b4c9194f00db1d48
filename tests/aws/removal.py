"""Removes what one run created, at whatever point it stopped, and nothing else."""

import time
from contextlib import suppress

from botocore.exceptions import BotoCoreError, ClientError

from claim_check.aws.failures import code_of
from claim_check_ops.shell.aws import listed
from tests.aws.account import Rejected
from tests.aws.clients import persistent_client
from tests.aws.deployment import find_stack, is_busy, stack_resources
from tests.aws.names import DESCRIPTION, RUN_NAME, asset_prefix
from tests.aws.output import say
from tests.support.waiting import wait_until

KEPT_BY_AWS = (
    "AWS keeps these at no charge: a system backup of each table (35 days), the deleted stack's record (90 days), "
    "X-Ray traces (30 days), and metrics (15 months). If this was the account's first API with access logs, the "
    "CloudWatch Logs policy for log delivery and API Gateway's service-linked role may remain too."
)

_ATTEMPTS = 3
_STACK_SECONDS = 30 * 60


class NotRemoved(Exception):
    """AWS didn't delete something."""


def require_run(account, name):
    """Reject a name that this command didn't make up."""
    if not RUN_NAME.fullmatch(name):
        raise Rejected(f"{name} isn't the name of a run. Fix: copy the command that the run printed")
    stack = find_stack(name)
    if stack is None:
        say(f"There is no stack named {name} in {account.region}. If you expected one, check the name and the Region.")
        return
    if stack["StackStatus"] == "REVIEW_IN_PROGRESS":  # it has no template or resources yet
        return
    if persistent_client("cloudformation").get_template_summary(StackName=name).get("Description") != DESCRIPTION:
        raise Rejected(f"The stack {name} wasn't created by make test-aws. Fix: copy the command that the run printed")


def remove(account, name):
    """Remove a run's resources, and return a description of each part that remains."""
    steps = {
        "the stack": lambda: _delete_stack(name, interval=0.5 if account.is_emulator else 5),
        "the uploaded code": lambda: _empty(account.asset_bucket, asset_prefix(name)),
        "log groups": lambda: _delete_log_groups(
            _log_prefixes(account, name), quiet_seconds=8 if account.is_emulator else 30
        ),
    }
    remaining = []
    for part, step in steps.items():
        try:
            step()
        except Exception as error:  # noqa: BLE001 - the user must learn what remains, whatever the cause
            remaining.append(f"{part}: {error}")
    return remaining


def _delete_stack(name, *, interval):
    stack = find_stack(name)
    if stack is None:
        return
    stack_id = stack["StackId"]
    say(f"Removing the stack {name}, which is {stack['StackStatus']}. This takes a few minutes, and ignores Ctrl-C.")
    cloudformation = persistent_client("cloudformation")

    def settled():
        (current,) = cloudformation.describe_stacks(StackName=stack_id)["Stacks"]
        return None if is_busy(current) else current

    def wait_for(probe):
        return wait_until(probe, what="CloudFormation", timeout=_STACK_SECONDS, interval=interval)

    # Let a creation or rollback finish first, because a resource that is still being created can resist deletion.
    stack = wait_for(settled)
    for _ in range(_ATTEMPTS):
        if stack["StackStatus"] == "DELETE_COMPLETE":
            return
        _empty_buckets(stack_id)
        cloudformation.delete_stack(StackName=stack_id)
        stack = wait_for(lambda: _if_deletion_ended(settled()))
    if stack["StackStatus"] != "DELETE_COMPLETE":
        raise NotRemoved(f"{stack['StackStatus']}: {stack.get('StackStatusReason')}")


def _if_deletion_ended(stack):
    return stack if stack and stack["StackStatus"].startswith("DELETE_") else None


def _empty_buckets(stack_id):
    """Empty the stack's buckets. The stack has a function for that, but a failed deletion may have removed it."""
    for resource in stack_resources(stack_id, "AWS::S3::Bucket"):
        if resource["ResourceStatus"] in {"CREATE_COMPLETE", "UPDATE_COMPLETE", "DELETE_FAILED"}:
            try:
                _empty(resource["PhysicalResourceId"], "")
            except (BotoCoreError, ClientError, NotRemoved) as error:
                say(f"A bucket wasn't emptied, so CloudFormation will try: {error}")


def _empty(bucket, prefix):
    """Delete every version, delete marker, and unfinished upload under a prefix."""
    s3 = persistent_client("s3")
    try:
        uploads = listed(s3, "list_multipart_uploads", "Uploads", Bucket=bucket, Prefix=prefix)
    except ClientError as error:
        if code_of(error) == "NoSuchBucket":
            return
        raise
    for upload in uploads:
        s3.abort_multipart_upload(Bucket=bucket, Key=upload["Key"], UploadId=upload["UploadId"])
    for page in list(s3.get_paginator("list_object_versions").paginate(Bucket=bucket, Prefix=prefix)):
        entries = [*page.get("Versions", []), *page.get("DeleteMarkers", [])]
        versions = [{"Key": entry["Key"], "VersionId": entry["VersionId"]} for entry in entries]
        if versions and (errors := s3.delete_objects(Bucket=bucket, Delete={"Objects": versions}).get("Errors")):
            raise NotRemoved(f"{len(errors)} objects in {bucket}: {errors[0]['Code']}")


def _log_prefixes(account, name):
    """Return the prefixes of the log groups that a run causes, but that aren't deleted with its stack."""
    # Only the CDK's own functions for buckets have permission to create a log group.
    prefixes = [f"/aws/lambda/{name}-{kind}" for kind in ("CustomS3AutoDeleteObjects", "BucketNotificationsHandler")]
    if account.is_emulator:  # it recreates the stack's own log groups too, whatever a role allows
        prefixes.append(f"/aws/cloudformation/{name}/")
    return prefixes


def _delete_log_groups(prefixes, *, quiet_seconds):
    """Delete log groups until none has appeared for a while, because Lambda recreates one for late log lines."""
    logs = persistent_client("logs")
    last_deletion = time.monotonic()

    def stay_deleted():
        nonlocal last_deletion
        for prefix in prefixes:
            for group in listed(logs, "describe_log_groups", "logGroups", logGroupNamePrefix=prefix):
                with suppress(logs.exceptions.ResourceNotFoundException):
                    logs.delete_log_group(logGroupName=group["logGroupName"])
                last_deletion = time.monotonic()
        return time.monotonic() - last_deletion >= quiet_seconds

    wait_until(stay_deleted, what="the log groups to stay deleted", interval=1)

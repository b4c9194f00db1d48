"""What the code assumes about S3's permissions, presigned uploads, and timestamps."""

from datetime import timedelta
from email.utils import parsedate_to_datetime
from http import HTTPStatus

from botocore.exceptions import ClientError

from claim_check.aws.failures import code_of
from claim_check.spec.object_keys import TAG_STATE, TAG_UNCONFIRMED, tenant_prefix
from claim_check_ops.shell.aws import client, listed
from tests.aws.checks.claims import publish_false_claim
from tests.aws.checks.uploads import CONTENT, granted_upload
from tests.aws.deployed_app import unique
from tests.aws.runner import Mismatch, expect, needs_aws

_UPLOAD_TIME = timedelta(seconds=6)


@needs_aws
def s3_answers_404_if_list_bucket_has_a_prefix_condition(app):
    _, row = publish_false_claim(app, stored=False)
    expect("error code", row.last_code, "MissingPayload")


@needs_aws
def the_bucket_policy_allows_conditional_single_and_multipart_writes(app):
    expect("single and multipart writes", _writes(app, IfNoneMatch="*"), ["allowed", "allowed"])


@needs_aws
def the_bucket_policy_denies_unconditional_writes(app):
    expect("single and multipart writes", _writes(app), ["AccessDenied", "AccessDenied"])


@needs_aws
def a_presigned_upload_enforces_its_checksum(app):
    api, _, upload = granted_upload(app)
    expect("status for other content", api.put(upload, CONTENT.upper()), HTTPStatus.BAD_REQUEST)
    without_checksum = api.put(upload, CONTENT, x_amz_checksum_sha256=None)
    if without_checksum not in {HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN}:  # S3 has two reasons to reject it
        raise Mismatch(f"status without the checksum: {without_checksum}")
    expect("status as granted", api.put(upload, CONTENT), HTTPStatus.OK)


@needs_aws
def a_presigned_upload_enforces_its_tags(app):
    api, declared, upload = granted_upload(app)
    expect("status for other tags", api.put(upload, CONTENT, x_amz_tagging="other=tag"), HTTPStatus.FORBIDDEN)
    expect("status without tags", api.put(upload, CONTENT, x_amz_tagging=None), HTTPStatus.FORBIDDEN)
    expect("status as granted", api.put(upload, CONTENT), HTTPStatus.OK)
    s3 = client("s3")
    bucket = app.consumer().bucket
    (stored,) = listed(s3, "list_objects_v2", "Contents", Bucket=bucket, Prefix=tenant_prefix(declared["tenantId"]))
    tags = {tag["Key"]: tag["Value"] for tag in s3.get_object_tagging(Bucket=bucket, Key=stored["Key"])["TagSet"]}
    expect("state tag", tags.get(TAG_STATE), TAG_UNCONFIRMED)


@needs_aws
def s3_dates_a_multipart_object_from_the_start_of_its_upload(app):
    s3 = client("s3")
    bucket = app.outputs["Drops"]
    place = {"Bucket": bucket, "Key": unique()}
    created = s3.create_multipart_upload(**place)
    began = _server_time(created)
    upload = place | {"UploadId": created["UploadId"]}
    app.wait("S3's clock to advance", lambda: _server_time(s3.head_bucket(Bucket=bucket)) >= began + _UPLOAD_TIME)
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=CONTENT)["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    delay = s3.head_object(**place)["LastModified"] - began
    if delay > _UPLOAD_TIME / 2:  # both times are rounded to seconds
        raise Mismatch(f"LastModified is {delay.total_seconds():.0f} s after the start")


def _server_time(response):
    return parsedate_to_datetime(response["ResponseMetadata"]["HTTPHeaders"]["date"])


def _writes(app, **condition):
    """Write one new payload in a single request and another in parts, and return how each write ends."""
    s3 = client("s3")
    bucket = app.consumer().bucket
    single, multipart = ({"Bucket": bucket, "Key": f"{tenant_prefix(unique())}object"} for _ in range(2))
    multipart["UploadId"] = s3.create_multipart_upload(**multipart, ChecksumAlgorithm="CRC32")["UploadId"]
    uploaded = s3.upload_part(**multipart, PartNumber=1, Body=CONTENT, ChecksumAlgorithm="CRC32")
    part = {"PartNumber": 1} | {name: uploaded[name] for name in ("ETag", "ChecksumCRC32") if name in uploaded}
    return [
        _outcome(s3.put_object, **single, Body=CONTENT, **condition),
        _outcome(s3.complete_multipart_upload, **multipart, MultipartUpload={"Parts": [part]}, **condition),
    ]


def _outcome(call, **request):
    try:
        call(**request)
    except ClientError as error:
        return code_of(error)
    return "allowed"

"""Synthesis warns if a handler can write objects that would become its own events."""

import aws_cdk as cdk
import pytest
from aws_cdk import aws_iam as iam
from aws_cdk import aws_s3 as s3

from claim_check_cdk import KeyFilter, S3Ingest
from tests.support.fargate import add_worker, make_service
from tests.support.templates import (
    HANDLER,
    PACKAGE,
    errors_of,
    imported_vpc,
    make_stack,
    pipeline,
    without_function,
)

pytestmark = pytest.mark.slow

BUCKETS = {
    "own": lambda stack: s3.Bucket(stack, "Drops"),
    "imported": lambda stack: s3.Bucket.from_bucket_name(stack, "Drops", "drops"),
    "other stack": lambda stack: s3.Bucket(cdk.Stack(stack.node.root, "Data"), "Drops", bucket_name="drops"),
}


def loading(kind="own", make_pipeline=pipeline):
    stack = make_stack(bare=True)
    bucket = BUCKETS[kind](stack)
    tested = make_pipeline(stack)
    for tenant in ("acme", "globex"):
        tested.load_from(bucket, tenant_id=tenant, prefix=f"{tenant}/", suffix=".csv", once_per="name")
    return stack, bucket, tested


@pytest.mark.parametrize("kind", BUCKETS)
def test_a_grant_on_the_whole_bucket_gets_one_error_that_names_load_from(kind):
    stack, bucket, tested = loading(kind)
    bucket.grant_read_write(tested.function)
    (error,) = errors_of(stack, "file-loop")
    assert "s3:PutObject on acme/*.csv = allowed: load_from()" in error


@pytest.mark.parametrize(
    "keys, count",
    [
        ("globex/done/*", 1),
        ("*/done/*", 1),
        ("acme/report.csv", 1),
        ("done/*", 0),
        ("acme-done/*", 0),
        ("acme/*.json", 0),
        ("*/done/*.json", 0),
    ],
)
def test_only_a_grant_on_keys_that_are_loaded_is_reported(keys, count):
    stack, bucket, tested = loading()
    bucket.grant_put(tested.function, keys)
    assert len(errors_of(stack, "file-loop")) == count


def test_deleting_files_writing_to_another_bucket_and_the_partners_permission_are_not_reported():
    stack, bucket, tested = loading()
    bucket.grant_read(tested.function)
    bucket.grant_delete(tested.function)
    s3.Bucket(stack, "Done").grant_read_write(tested.function)
    bucket.grant_put(iam.Role(stack, "Partner", assumed_by=iam.AccountRootPrincipal()))
    bucket.grant_put(iam.AccountPrincipal("444455556666"))
    assert errors_of(stack, "file-loop") == []


@pytest.mark.parametrize("denied, count", [(["acme/*", "globex/*.csv"], 0), (["acme/*", "globex/2026/*"], 1)])
def test_a_deny_statement_must_cover_every_loaded_key(denied, count):
    stack, bucket, tested = loading()
    bucket.grant_read_write(tested.function)
    objects = [bucket.arn_for_objects(keys) for keys in denied]
    tested.function.add_to_role_policy(
        iam.PolicyStatement(effect=iam.Effect.DENY, actions=["s3:Put*"], resources=objects)
    )
    assert len(errors_of(stack, "file-loop")) == count


def test_a_bucket_policy_that_names_the_role_is_reported():
    stack, bucket, tested = loading()
    bucket.grant_put(iam.ArnPrincipal(tested.function.role.role_arn))
    assert len(errors_of(stack, "file-loop")) == 1


def test_a_workers_role_is_checked_too():
    stack, bucket, tested = loading(make_pipeline=without_function)
    service = make_service(stack, vpc=imported_vpc(stack))
    add_worker(tested, service)
    bucket.grant_put(service.task_definition.task_role)
    assert len(errors_of(stack, "file-loop")) == 1


@pytest.mark.parametrize(
    "options, keys, count",
    [
        ({}, "done/*", 1),
        ({"filters": [KeyFilter(prefix="in/")]}, "*", 1),
        ({"filters": [KeyFilter(prefix="in/")]}, "done/*", 0),
    ],
)
def test_an_ingest_that_can_write_the_keys_that_it_follows_is_reported(options, keys, count):
    stack = make_stack(bare=True)
    ingest = S3Ingest(stack, "Ingest", apply_put=HANDLER, apply_delete=HANDLER, handler_package=PACKAGE, **options)
    ingest.bucket.grant_put(ingest.function, keys)
    assert ["the S3Ingest" in error for error in errors_of(stack, "file-loop")] == [True] * count

"""Constructs find each other's records across an app's stages, and by the resource that a record is about."""

from dataclasses import dataclass

import aws_cdk as cdk
from aws_cdk import aws_s3 as s3
from constructs import Construct

from claim_check_cdk.base.records import AppRecord, record, recorded
from claim_check_cdk.base.resource_records import ResourceRecord, recorded_about
from tests.support.templates import make_stack


@dataclass(frozen=True)
class Name(AppRecord):
    text: str


@dataclass(frozen=True)
class Label(ResourceRecord):
    text: str


def in_other_stage(stack):
    return cdk.Stack(cdk.Stage(stack.node.root, "Stage"), "Staged")


def test_an_app_record_is_found_in_order_from_every_stage_of_its_app_even_after_its_construct_is_removed():
    stack = make_stack(bare=True)
    staged = in_other_stage(stack)
    record(Construct(stack, "Removed"), Name("first"))
    record(staged, Name("second"))
    assert stack.node.try_remove_child("Removed")
    assert recorded(stack, Name) == recorded(staged, Name) == [Name("first"), Name("second")]
    assert recorded(make_stack(bare=True), Name) == []


def test_a_record_about_a_resource_is_found_through_any_reference_to_it_in_the_same_stage():
    stack = make_stack(bare=True)
    label = Label(s3.Bucket(stack, "Bucket", bucket_name="reports"), "kept")
    record(stack, label)
    assert recorded_about(s3.Bucket.from_bucket_name(stack, "Same", "reports"), Label) == [label]
    assert recorded_about(s3.Bucket.from_bucket_name(stack, "Other", "letters"), Label) == []
    assert recorded_about(s3.Bucket.from_bucket_name(in_other_stage(stack), "Same", "reports"), Label) == []

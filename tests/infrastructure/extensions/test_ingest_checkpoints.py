"""Ingests with the same name must not share a reconciliation's checkpoint."""

import pytest
from aws_cdk import aws_s3 as s3
from aws_cdk.assertions import Template
from constructs import Construct

from claim_check_cdk import KeyFilter, LedgerTable, S3Ingest
from tests.support.templates import resources, unbundled_stack

pytestmark = pytest.mark.slow

HANDLERS = {"apply_put": "claim_check.handlers:consumer", "apply_delete": "claim_check.handlers:consumer"}


def deployed_names(*, bucket_names, shares_ledger):
    """Add an ingest with the ID ``Files`` for each bucket, and return the names that each one's functions get."""
    stack = unbundled_stack()
    ledger = LedgerTable(stack, "Ledger") if shares_ledger else None
    teams = [f"Team{number}" for number in range(len(bucket_names))]
    for team, bucket_name in zip(teams, bucket_names, strict=True):
        parent = Construct(stack, team)
        bucket = s3.Bucket.from_bucket_name(parent, "Drops", bucket_name)
        filters = [KeyFilter(prefix=f"{team}/")]
        S3Ingest(parent, "Files", bucket=bucket, manage_notifications=False, filters=filters, ledger=ledger, **HANDLERS)
    names = {team: set() for team in teams}
    for logical_id, function in resources(Template.from_stack(stack), "AWS::Lambda::Function").items():
        names[logical_id[: len("Team0")]].add(function["Environment"]["Variables"]["CLAIM_CHECK_INGEST_NAME"])
    return list(names.values())


def test_only_the_first_ingest_of_a_bucket_and_ledger_keeps_the_checkpoint_of_a_shared_name():
    (first,), (second,), (third,) = deployed_names(bucket_names=["drops"] * 3, shares_ledger=True)

    assert first == "Files"
    assert len({first, second, third}) == 3


@pytest.mark.parametrize("bucket_names, shares_ledger", [(["drops", "other"], True), (["drops", "drops"], False)])
def test_ingests_that_already_have_separate_checkpoints_keep_their_name(bucket_names, shares_ledger):
    assert deployed_names(bucket_names=bucket_names, shares_ledger=shares_ledger) == [{"Files"}, {"Files"}]

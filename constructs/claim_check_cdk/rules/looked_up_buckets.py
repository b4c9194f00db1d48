# ruff: noqa
from claim_check_cdk.rules.buckets import may_be_same_bucket

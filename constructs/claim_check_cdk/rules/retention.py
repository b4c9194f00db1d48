# ruff: noqa
from claim_check_cdk.rules.parts import final_plan
from claim_check_cdk.base.registry import source_queue_of

# ruff: noqa
from claim_check_cdk.rules.parts import check_policies_at_synth

# ruff: noqa
from claim_check_cdk.rules.functions import LAMBDA_DEFAULT_SECONDS

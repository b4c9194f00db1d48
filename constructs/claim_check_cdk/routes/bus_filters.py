# ruff: noqa
from claim_check_cdk.routes.subscription_filters import with_plain_conditions

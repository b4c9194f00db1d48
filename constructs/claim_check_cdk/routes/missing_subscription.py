# ruff: noqa
from claim_check_cdk.routes.publishers import check_has_subscriber, check_subscribed

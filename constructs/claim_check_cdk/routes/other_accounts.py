# ruff: noqa
from claim_check_cdk.routes.notifications import check_name_across_accounts, check_same_region, in_other_account, warn_of_other_bus

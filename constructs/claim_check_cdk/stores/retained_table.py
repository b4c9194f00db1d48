# ruff: noqa
from claim_check_cdk.stores.tables import RetainedTable

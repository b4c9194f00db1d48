# ruff: noqa
from claim_check_cdk.policies.service_access import let_logs_encrypt

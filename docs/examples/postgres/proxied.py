"""Let functions share the connections of an RDS Proxy."""

from aws_cdk import aws_rds as rds
from aws_cdk import aws_secretsmanager as secretsmanager

from claim_check_cdk import PostgresStore


def store_behind_proxy(cluster: rds.DatabaseCluster, password: secretsmanager.ISecret) -> PostgresStore:
    """The proxy logs in with the user's password, and functions use IAM tokens."""
    proxy = cluster.add_proxy("Proxy", vpc=cluster.vpc, secrets=[password], iam_auth=True)
    return PostgresStore(proxy, vpc=cluster.vpc, user="uploads", database_name="archive")

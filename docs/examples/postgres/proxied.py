"""Let functions share the connections of an RDS Proxy.

The database user needs a password, and must not have ``rds_iam``. RDS Proxy may lose a ``role`` that's set with ``ALTER
ROLE``, so connect as that role instead.

A function occupies a database connection only during a transaction, unless the proxy pins it. The consumer doesn't pin
connections, provided that you use the proxy's own host name and leave ``datestyle`` at its default, ``ISO``. An outbox
pins the one connection that it listens on.

To avoid pinning in your handler, don't use ``set_config``, temporary tables, or anything else that makes the library
send ``DISCARD ALL``: ``SET`` without ``LOCAL``, ``pg_advisory_lock``, ``LISTEN``, ``PREPARE``, ``DECLARE … WITH HOLD``,
``LOAD``, ``DO``, or a statement whose text the library doesn't see. That includes template strings, a
``psycopg.ClientCursor``, and named cursors, which SQLAlchemy's ``yield_per`` uses.
"""

from aws_cdk import aws_rds as rds
from aws_cdk import aws_secretsmanager as secretsmanager

from claim_check_cdk import PostgresStore


def store_behind_proxy(cluster: rds.DatabaseCluster, password: secretsmanager.ISecret) -> PostgresStore:
    """The proxy logs in with the user's password, and functions use IAM tokens."""
    proxy = cluster.add_proxy("Proxy", vpc=cluster.vpc, secrets=[password], iam_auth=True)
    return PostgresStore(proxy, vpc=cluster.vpc, user="uploads", database_name="archive")

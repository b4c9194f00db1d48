"""A PostgreSQL database that stores inbox and outbox rows next to an application's own tables."""

from __future__ import annotations  # or `checks_arguments` would resolve the lazy imports

import re
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import product
from typing import Any, Final
from urllib.parse import quote

from aws_cdk import Stack
from aws_cdk import aws_ec2 as ec2
from aws_cdk import aws_iam as iam
from aws_cdk import aws_lambda as lambda_
from constructs import Construct, IConstruct
lazy from aws_cdk import aws_dsql as dsql
lazy from aws_cdk import aws_rds as rds  # takes 0.7 s, which apps without a database shouldn't pay
lazy from aws_cdk import aws_secretsmanager as secretsmanager

from claim_check_cdk.base.acknowledgements import default_policy
from claim_check_cdk.base.arguments import checks_arguments
from claim_check_cdk.base.findings import Severity, report
from claim_check_cdk.base.records import AppRecord, record, recorded
from claim_check_cdk.base.shared import stage_of
from claim_check_cdk.base.tokens import known
from claim_check_cdk.base.validation import InvalidSettingsError, Mistake, Mistakes, describe
from claim_check_cdk.policies.grants import with_key
from claim_check_cdk.policies.service_access import refuse_foreign
from claim_check_cdk.stores.networks import FunctionNetwork

DATABASE_CONTEXT: Final = "claim-check:database-secret"
"""The context key for a secret whose database replaces every store's. ``claim-check local up --postgres`` sets it."""

_MAX_CONNECTIONS: Final = 100
"""PostgreSQL's default ``max_connections``, which is also about what the smallest RDS instances allow."""

Server = Any
"""An RDS cluster, instance, or proxy, an Aurora DSQL cluster, or a secret."""

_PORT: Final = 5432


@dataclass(frozen=True)
class _Connections(AppRecord):
    """The most connections that the construct at ``path`` opens to a database's address."""

    address: str
    path: str
    count: int


@dataclass(frozen=True)
class _SpareConnections(AppRecord):
    """The connections that a consumer can add to its `_Connections`, to deal with deadlocks."""

    address: str
    count: int


@dataclass(frozen=True)
class _StartOrder(AppRecord):
    """Constructs that connect to a database, and migrations that all such constructs must wait for."""

    identity: str
    users: Sequence[IConstruct]
    migrations: Sequence[IConstruct]


@checks_arguments()
class PostgresStore:
    """A PostgreSQL database for inbox and outbox rows, so that they commit in the same transaction as your data.

    ::

        store = PostgresStore(cluster)
        PostgresMigration(stack, "Migration", store=store)
        ClaimCheckPipeline(stack, "Sales", handler="sales.handler:handle", handler_package="sales", store=store)

    Several pipelines and outboxes can share one store. Their functions run in its VPC and get permission to connect.
    Create its tables with `PostgresMigration` or ``claim-check db migrate``.

    Attributes:
        table_name: The database URL, without a password. Settings use it in place of a DynamoDB table name.
        vpc: The VPC that the functions run in, or None if they run outside a VPC.
        identity: A string that identifies the server and database. Stores that differ only in their database user have
            the same identity.
        database_name: The name of the database, if your app knows it.
        is_external: Whether the database exists outside your app, so that other deployments could share it.
        servers: The constructs that must exist before a function can connect: the database, and its proxy if there is
            one.
    """

    def __init__(
        self,
        database: rds.IDatabaseCluster
        | rds.IDatabaseInstance
        | rds.IDatabaseProxy
        | dsql.CfnCluster
        | secretsmanager.ISecret,
        *,
        vpc: ec2.IVpc | None = None,
        user: str | secretsmanager.ISecret | None = None,
        database_name: str | None = None,
        max_connections: int | None = None,
    ) -> None:
        """Describe how to connect to the database.

        Args:
            database: An RDS or Aurora cluster or instance, an RDS Proxy, or an Aurora DSQL cluster. You can also pass
                just a secret in the RDS format, which includes the host.
            vpc: The VPC from which functions can reach the database. Defaults to the VPC of a cluster or instance that
                your app creates.
            user: The database user: either a user name, to connect with IAM tokens, or a secret with a password.
                Defaults to the secret that the CDK created for the cluster or instance.
            database_name: The database to use on the server. Defaults to the first of these that is available: the
                database named in the secret, the database that your app creates with the cluster or instance, or the
                database named after the user.
            max_connections: How many connections your app's constructs may open in total. Synthesis fails if they could
                open more. Defaults to 100. With RDS Proxy, exceeding the default causes only a warning. With Aurora
                DSQL, there is no default limit.

        Raises:
            InvalidSettingsError: ``user`` or ``vpc`` is missing, or would have no effect.
        """
        self.vpc: ec2.IVpc | None = vpc or getattr(database, "vpc", None)
        self.is_external = not _is_created(database)
        local_secret = database.node.try_get_context(DATABASE_CONTEXT)
        self._is_replaced = bool(local_secret)
        if local_secret:
            database = _imported(Stack.of(database), local_secret)
            user = None
            database_name = None
        self._database: Server = database
        self._user = user if isinstance(user, str) else None
        self._secret: Any = None
        if _is_secret(database):
            self._secret = database
        elif self._user is None:
            self._secret = user or getattr(database, "secret", None)
        self._check(user)
        self._max_connections = max_connections

        target = _target_of(database)
        self.servers: list[IConstruct] = [self._database, target]
        address, self._port = _endpoint_of(database)
        self._address = address or self._auth
        if _is_dsql(database):
            database_name = database_name or "postgres"  # Aurora DSQL has no other database.
        self.database_name = database_name or _first_database_of(target)
        target_address, _ = _endpoint_of(target)
        self.identity = f"{target_address or self._auth}/{self.database_name or self._user or ''}"
        self.table_name = self._url(address, database_name, has_other_secret=user is not None)
        if user is not None and database_name is None:
            self._check_implied_database(target)
        has_partial_arn = self._secret is not None and not self._secret.secret_full_arn
        if has_partial_arn and not self._is_replaced and re.search(r"-[A-Za-z0-9]{6}$", self._auth):
            report(
                self._secret,
                "secret-name",
                "Functions may not find this secret, because its name ends in a hyphen and six characters, which "
                "Secrets Manager can mistake for an ARN's suffix. Fix: import it with from_secret_complete_arn().",
            )

    def grant_connect(self, grantee: iam.IGrantable) -> iam.Grant:
        """Grant permission to connect. The database user's privileges determine what the grantee can do with tables.

        Args:
            grantee: The principal that connects. For a function, the database's security group also allows its
                connections.
        """
        grant = self.grant_migrate(grantee)
        # An ECS service or imported function has no resource here to delay, so delay its role's policy instead.
        resource = _function_of(grantee).node.default_child if _has_own_function(grantee) else default_policy(grantee)
        if resource is not None:
            self._order(users=[resource])
        return grant

    def grant_migrate(self, grantee: iam.IGrantable) -> iam.Grant:
        """Grant permission to connect, like `grant_connect`, without making the grantee wait for `PostgresMigration`.

        Args:
            grantee: The role, function, or other principal that gets the permissions.
        """
        function = _function_of(grantee)
        if getattr(function, "is_bound_to_vpc", False) and not self._is_replaced:
            self._accept(function)
        if _has_own_function(grantee):
            self.check_network(function.node.default_child)
        if self._secret is None:
            return self._grant_login(grantee)
        refuse_foreign(grantee, self._secret, "the functions and the secret must be in the same account")
        # Secrets Manager adds a random suffix to the ARN, which is unknown for a secret that is imported by name.
        arn = self._secret.secret_full_arn or f"{self._secret.secret_arn}-??????"
        action = "secretsmanager:GetSecretValue"
        grant = iam.Grant.add_to_principal(grantee=grantee, actions=[action], resource_arns=[arn])
        return with_key(grant, grantee, self._secret.encryption_key, "kms:Decrypt")

    def accept_service(self, scope: Construct, service: ec2.IConnectable) -> None:
        """Allow an ECS service to connect to the database, with security group rules created in ``scope``.

        Attaching the rules to the database would create a cycle, because the migration waits for the database and the
        service waits for the migration.
        """
        if self._is_replaced or self.vpc is None:
            return
        groups = self._security_groups(scope)
        for number, (group, source) in enumerate(product(groups, service.connections.security_groups), start=1):
            own = ec2.SecurityGroup.from_security_group_id(scope, f"Database{number}", group.security_group_id)
            own.add_ingress_rule(source, ec2.Port.tcp(self._port), "Inbox or outbox")

    def start_users_after(self, migration: IConstruct) -> None:
        """Deploy ``migration`` before every grantee of `grant_connect` in its stage, including those added later."""
        self._order(migrations=[migration])

    def _reserve_for_consumer(self, user: Construct, *, processes: int, records: int) -> None:
        """Count a connection for each concurrent record, and the spare ones that each process uses for deadlocks.

        A process needs one to hold its turn, and one to ask about lock waits. Only threads do both at once.
        """
        record(user, _SpareConnections(self._address, processes * (1 if records == 1 else 2)))
        self.reserve(user, processes * records)

    def reserve(self, user: Construct, connections: int) -> None:
        """Count a construct's maximum number of connections toward ``max_connections``.

        Raises:
            InvalidSettingsError: Together, the constructs could open more connections than the database allows.
        """
        record(user, _Connections(self._address, user.node.path, connections))
        reserved = [one for one in recorded(user, _Connections) if one.address == self._address]
        total = sum(int(one.count) for one in reserved)
        limit = self._max_connections or _MAX_CONNECTIONS
        has_no_limit = self._max_connections is None and (self._is_replaced or _is_dsql(self._database))
        for_turns = sum(one.count for one in recorded(user, _SpareConnections) if one.address == self._address)
        if has_no_limit or total + for_turns <= limit:
            return
        summed = f"{total} connections ({' + '.join(f'{one.count:.15g} {one.path}' for one in reserved)})"
        fix = "lower max_concurrency or a worker's max_tasks (on threads, each is multiplied by concurrent_records)"
        is_proxy = _is_proxy(self._database)
        if total <= limit:
            if not (is_proxy or _is_dsql(self._database)):  # a proxy shares them, and DSQL has no deadlocks
                report(
                    user,
                    "turn-connections",
                    f"Functions can open {summed}. To deal with deadlocks, each consumer process opens one more, or "
                    f"two on threads, so the total can reach {total + for_turns}, but max_connections is {limit}. "
                    f"Fix: {fix}, or pass the database's actual max_connections to PostgresStore.",
                )
            return
        if self._max_connections is None and is_proxy:
            report(
                user,
                "proxy-connections",
                f"Functions can open {summed} to the proxy, and each open transaction needs a database connection. If "
                f"the database allows only {limit}, the others wait. Fix: {fix}, or pass max_connections to "
                "PostgresStore.",
            )
            return
        fix += ", use an RDS Proxy, or pass the database's actual max_connections to PostgresStore"
        mistake = Mistake("store", summed, f"must be at most max_connections = {limit}", fix)
        raise InvalidSettingsError(describe(user), [mistake])

    def check_network(self, function: lambda_.CfnFunction) -> None:
        """Warn at synthesis if a function's VPC has no route or endpoint to an AWS service that the function calls."""
        if self.vpc is not None and function.node.scope is not None:
            record(function, FunctionNetwork(function.node.scope, self.vpc))

    def _check(self, user: object) -> None:
        is_secret = _is_secret(self._database)
        is_dsql = _is_dsql(self._database)
        mistakes = Mistakes("PostgresStore")
        if is_secret and user:
            fix = (
                "pass the cluster, instance or proxy instead of the secret, or leave user out to connect as the "
                "secret's user"
            )
            mistakes.add("user", user, "has no effect when database is a secret", fix)
        if self._user is None and (self._secret is None or is_dsql):
            fix = "pass the name of a user that connects with IAM tokens or, except on Aurora DSQL, a user's secret"
            mistakes.add("user", user, "must be a user that this database accepts", fix)
        if self.vpc is None and not is_secret and not is_dsql:
            limit = "is required, because the database's VPC is unknown"
            mistakes.add("vpc", None, limit, "pass the VPC that the database is in")
        if self._user is not None and not _accepts_tokens(self._database):
            fix = (
                "pass a user's secret instead, or pass iam_authentication=True to the cluster. For a proxy, pass "
                "iam_auth=True, which locks out its clients that use a password"
            )
            mistakes.add("user", user, "connects with an IAM token, which the database does not accept", fix)
        mistakes.raise_all()

    def _check_implied_database(self, target: Server) -> None:
        """Report an omitted ``database_name`` if the default may select the wrong database.

        The inbox in the wrong database would have no record of the events that were already processed.
        """
        if self._user and not self.database_name:
            text = (
                "This app doesn't know which database to use on this server, so functions connect to the database "
                f"'{self._user}', which is named after their user."
            )
        elif self._user and self._user != self.database_name:
            text = (
                f"Functions connect to the database '{self.database_name}', and not to '{self._user}', which is named "
                "after their user and has a different inbox."
            )
        elif self._secret is not None and self.database_name and not _is_attached(self._secret, target):
            text = (
                f"Unless their secret has a dbname, functions connect to the database '{self.database_name}', and "
                "not to the one named after their user, which has a different inbox."
            )
        else:
            return
        fix = (
            "pass database_name to PostgresStore. If a consumer is deployed, name the database that holds its inbox, "
            "or it forgets its completed events"
        )
        severity = Severity.WARNING if self.database_name else Severity.ERROR
        report(self._database, "database-name", f"{text} Fix: {fix}.", severity=severity)

    @property
    def _auth(self) -> str:
        """The source of the functions' credentials: a secret's ARN, ``iam``, or ``dsql``."""
        if self._secret is not None:
            return str(self._secret.secret_full_arn or self._secret.secret_arn)
        return "dsql" if _is_dsql(self._database) else "iam"

    def _url(self, address: str, given_name: str | None, *, has_other_secret: bool) -> str:
        """Build the database URL. Despite ``sslmode=require``, the library verifies the certificates of AWS hosts."""
        options = "sslmode=require"
        if self._user:
            login = f"{_quoted(self._user)}@"
            path = _quoted(self.database_name)
        else:
            login = ""
            path = _quoted(given_name)
            if self.database_name and not given_name and has_other_secret:  # The server's own secret has a dbname.
                options += f"&default_dbname={_quoted(self.database_name)}"
        return f"postgresql://{login}{address}/{path}?{options}&auth={self._auth}"

    def _order(self, *, users: Sequence[IConstruct] = (), migrations: Sequence[IConstruct] = ()) -> None:
        """Add to the constructs that connect to this database, and to its migrations, which those must wait for."""
        record(self._database, _StartOrder(self.identity, users, migrations))
        orders = [one for one in recorded(self._database, _StartOrder) if one.identity == self.identity]
        all_users = [user for order in orders for user in order.users]
        all_migrations = [migration for order in orders for migration in order.migrations]
        for user, migration in product(all_users, all_migrations):
            if stage_of(user) is stage_of(migration):  # The CDK allows no dependency between stages.
                user.node.add_dependency(migration)

    def _grant_login(self, grantee: iam.IGrantable) -> iam.Grant:
        """Grant permission to connect with IAM tokens, as this store's database user only."""
        if _is_dsql(self._database):
            action = "dsql:DbConnectAdmin" if self._user == "admin" else "dsql:DbConnect"
            arn = self._database.attr_resource_arn
            return iam.Grant.add_to_principal(grantee=grantee, actions=[action], resource_arns=[arn])
        grant: iam.Grant = self._database.grant_connect(grantee, self._user)
        return grant

    def _accept(self, function: Any) -> None:
        for group in self._security_groups(function):
            for source in function.connections.security_groups:
                # remote_rule puts the rule in the function's stack, which already references the database's stack.
                group.add_ingress_rule(source, ec2.Port.tcp(self._port), "Inbox or outbox", remote_rule=True)

    def _security_groups(self, user: Construct) -> list[ec2.ISecurityGroup]:
        """Return the database's security groups. If it can't name any, warn ``user`` that it may lack access."""
        connections = getattr(self._database, "connections", None)
        if connections is not None:
            return list(connections.security_groups)
        if _is_dsql(self._database):
            warning = (
                "Aurora DSQL runs outside your VPC. Make sure that this function or service can reach it, through a "
                "NAT gateway or a VPC endpoint."
            )
        else:
            warning = (
                "This app doesn't know the database's security group. Make sure that it accepts connections from "
                "this function or service on the PostgreSQL port."
            )
        report(user, "database-network", warning)
        return []


def _function_of(grantee: iam.IGrantable) -> Any:
    """Return the Lambda function behind a construct, alias, or version. Return any other grantee unchanged."""
    return getattr(grantee, "function", None) or getattr(grantee, "lambda_", grantee)


def _has_own_function(grantee: iam.IGrantable) -> bool:
    return isinstance(_function_of(grantee), lambda_.Function)


def _quoted(name: str | None) -> str:
    if name is None:
        return ""
    return quote(name, safe="") if known(name) else name


def _imported(stack: Stack, name: str) -> Server:
    """Import a secret by name, once per stack, so that several stores can share it."""
    return stack.node.try_find_child(name) or secretsmanager.Secret.from_secret_name_v2(stack, name, name)


def store_of(table: object) -> PostgresStore | None:
    return table if isinstance(table, PostgresStore) else None


# --- Servers, which are recognized by their attributes, to avoid importing aws_rds -----------------------------------


def _is_secret(server: Server) -> bool:
    """Return whether the server is given only as a secret, which contains its address."""
    return hasattr(server, "secret_arn")


def _is_dsql(server: Server) -> bool:
    return getattr(server, "cfn_resource_type", None) == "AWS::DSQL::Cluster"


def _is_proxy(server: Server) -> bool:
    return hasattr(server, "db_proxy_arn")


def _endpoint_of(server: Server) -> tuple[str, int]:
    """Return the server's address and port. The address is empty if it's stored only in a secret."""
    if _is_secret(server):
        return "", _PORT
    if _is_dsql(server):
        return server.attr_endpoint, _PORT
    if _is_proxy(server):
        return server.endpoint, _PORT
    endpoint = server.cluster_endpoint if hasattr(server, "cluster_arn") else server.instance_endpoint
    return endpoint.socket_address, endpoint.port


def _target_of(server: Server) -> Server:
    """Return the cluster or instance behind a proxy if this app creates both. Otherwise, return the server itself."""
    group = server.node.try_find_child("ProxyTargetGroup") if _is_proxy(server) else None
    if group is None:
        return server
    identifiers = [*(group.db_cluster_identifiers or ()), *(group.db_instance_identifiers or ())]
    for construct in server.node.root.node.find_all():
        if isinstance(construct, rds.DatabaseClusterBase) and construct.cluster_identifier in identifiers:
            return construct
        if isinstance(construct, rds.DatabaseInstanceBase) and construct.instance_identifier in identifiers:
            return construct
    return server


def _is_created(server: Server) -> bool:
    """Return whether this app creates the database behind a server. A secret counts if the app attaches it to one."""
    if _is_secret(server):
        return any(hasattr(one, "target_type") for one in server.node.find_all())
    target = _target_of(server)
    return _is_dsql(server) or (not _is_proxy(target) and target.node.default_child is not None)


def _first_database_of(server: Server) -> str | None:
    """Return the name of the initial database in a cluster or instance that this app creates."""
    resource = server.node.default_child
    return getattr(resource, "database_name", None) or getattr(resource, "db_name", None)


def _is_attached(secret: Server, server: Server) -> bool:
    """Return whether this app attaches a secret to a cluster or instance, which adds ``dbname`` to the secret."""
    identifier = getattr(server, "cluster_identifier", None) or getattr(server, "instance_identifier", None)
    return identifier is not None and getattr(secret.node.default_child, "target_id", None) == identifier


def _accepts_tokens(server: Server) -> bool:
    """Return whether the server accepts IAM tokens. An imported server is assumed to accept them."""
    resource = server.node.default_child
    logins = getattr(resource, "auth", None)  # Only a proxy has this property.
    if isinstance(logins, list):
        return resource.default_auth_scheme == "IAM_AUTH" or any(login.iam_auth != "DISABLED" for login in logins)
    return getattr(resource, "enable_iam_database_authentication", True) not in (None, False)

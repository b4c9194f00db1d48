"""Creates and updates the library's PostgreSQL tables during a deployment.

This is a separate construct because it needs a custom resource and a database user that can create tables, and a
pipeline shouldn't have either. It runs during deployment, because a private database is otherwise only reachable
through a tunnel.
"""

from typing import Final, Unpack, cast

from aws_cdk import CfnResource, Duration, Stack, triggers
from constructs import Construct, IConstruct

from claim_check.settings import MigrationSettings
from claim_check_cdk.base.arguments import checks_arguments
from claim_check_cdk.base.validation import InvalidSettingsError, Mistake, describe
from claim_check_cdk.functions.claim_check_function import ClaimCheckFunction
from claim_check_cdk.functions.function_options import FunctionProps
from claim_check_cdk.functions.own_options import passes_on_function_options
from claim_check_cdk.stores.networks import endpoints_of
from claim_check_cdk.stores.postgres_store import PostgresStore

MIGRATION_HANDLER: Final = "claim_check.handlers.migration"

_TIMEOUT_MINUTES: Final = 10
"""The migration function's timeout.

A new database or proxy can reject connections for several minutes. The trigger's own function times out after 15.
"""


@passes_on_function_options
@checks_arguments()
class PostgresMigration(Construct):
    """Creates and updates the library's PostgreSQL tables when you deploy.

    ::

        store = PostgresStore(cluster)
        PostgresMigration(stack, "Migration", store=store)

    It runs ``claim-check db migrate`` on the first deployment, and again whenever you deploy a new version of the
    library or replace the database. Your app's functions that use the database are created or updated afterward.
    If the migration fails, so does the deployment.

    Attributes:
        function: The Lambda function that runs the migration.
        trigger: The trigger that invokes the function. Call its ``execute_before`` for other resources that need the
            tables.
    """

    def __init__(
        self,
        scope: Construct,
        construct_id: str,
        *,
        store: PostgresStore,
        owner: PostgresStore | None = None,
        **props: Unpack[FunctionProps],
    ) -> None:
        """Create the function and its trigger.

        Args:
            scope: The parent construct, either in the pipelines' stack or in one that is deployed before it.
            construct_id: An ID that is unique within ``scope``.
            store: The database to migrate. Pass the same store that your pipelines and outboxes use.
            owner: A store for the same database, but with the database user that should own the tables. By default, the
                user in ``store`` owns the tables.
            props: The options in `FunctionProps`.

        Raises:
            InvalidSettingsError: ``owner`` refers to a different database, or ``function_options`` is invalid.
            BundlingError: The function's code or dependencies can't be packaged.
        """
        super().__init__(scope, construct_id)
        owner = owner or store
        if None not in {store.database_name, owner.database_name} and store.database_name != owner.database_name:
            limit = f"must be the same database as store, {store.database_name}"
            fix = "give owner the same database_name as store"
            mistake = Mistake("owner", f"database {owner.database_name}", limit, fix)
            raise InvalidSettingsError(describe(self), [mistake])

        runner = ClaimCheckFunction(
            self,
            "Function",
            handler=MIGRATION_HANDLER,
            environment=MigrationSettings.to_environment(database=owner.table_name),
            timeout=Duration.minutes(_TIMEOUT_MINUTES),
            store=owner,
            **props,
        )
        runner.acknowledge_no_dead_letter_queue("It is invoked synchronously, and its failure fails the deployment.")
        self.function = runner.function
        owner.grant_migrate(runner)
        owner.reserve(self, 1)
        # The asset contains the migrations, so a new one changes the function, which runs the trigger again.
        self.trigger = triggers.Trigger(
            self, "Trigger", handler=self.function, timeout=Duration.minutes(_TIMEOUT_MINUTES + 1)
        )
        self._run_again_if_replaced(owner)
        self.trigger.node.add_dependency(runner, *owner.servers, *self._network(owner))
        for database in (store, owner):
            database.start_users_after(self.trigger)

    def _run_again_if_replaced(self, owner: PostgresStore) -> None:
        """Update the trigger when the database changes, and invoke ``$LATEST``, as a version keeps the old address."""
        servers = [server.node.default_child for server in owner.servers if Stack.of(server) is Stack.of(self)]
        resource = cast("CfnResource", self.trigger.node.find_child("Default").node.default_child)
        resource.add_property_override("HandlerArn", f"{self.function.function_arn}:$LATEST")
        resource.add_property_override("Version", self.function.current_version.function_arn)
        resource.add_property_override("Database", owner.table_name)
        resource.add_property_override("Servers", [one.ref for one in servers if isinstance(one, CfnResource)])

    def _network(self, owner: PostgresStore) -> list[IConstruct]:
        """Return the network resources that the migration must wait for: the VPC, and its endpoints in this stack.

        A dependency on the VPC also covers any endpoints that are added to it later.
        """
        if owner.vpc is None:
            return []
        endpoints = [endpoint for endpoint in endpoints_of(owner.vpc) if Stack.of(endpoint) is Stack.of(self)]
        return [owner.vpc, *endpoints]

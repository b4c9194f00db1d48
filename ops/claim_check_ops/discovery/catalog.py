"""Chooses the deployed components that a command acts on.

Every lookup has the same search order, and stops at the first of these that applies:

1. The Lambda function or worker that ``--function`` names.
2. The shell's ``CLAIM_CHECK_*`` variables, if they describe what is wanted.
3. The Lambda functions and workers of the account and Region.

If a command needs one component and several match, that's an error that lists them.
"""

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from claim_check.errors import InvalidSetting
from claim_check.settings import ConsumerSettings, DeadLetterSettings, RelaySettings
from claim_check.spec.tables import is_database_url
from claim_check_ops.discovery.components import (
    CONSUMER_VARIABLE,
    Component,
    Consumer,
    Ingest,
    PayloadUser,
    components_among,
    labels,
)
from claim_check_ops.discovery.inventory import (
    DeployedFunction,
    DeploymentNotFound,
    Inventory,
    NoDeployment,
    WorkersUnknown,
    current_inventory,
    unreadable,
)

CHECK_ACCOUNT: Final = "check your Region and credentials"
LIMITED_BY_SHELL: Final = "Your CLAIM_CHECK_* variables select this one consumer. To include everything, unset them."

_ARCHIVE_BUCKET: Final = DeadLetterSettings.variable("archive_bucket")
_MONITOR_HANDLERS: Final = ("claim_check.handlers.dead_letters",)


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """What the operator has named, if anything. ``name`` may omit the stack, and ``function`` may be a worker."""

    name: str | None = None
    function: str | None = None
    is_ingest: bool = False

    @property
    def is_empty(self) -> bool:
        return self.name is None and self.function is None

    @property
    def is_unique(self) -> bool:
        """Whether only one component can match. A name with a slash includes the stack, or is a queue's URL."""
        return self.function is not None or "/" in (self.name or "")


UNNAMED: Final = Target()


def one_name(**options: str | None) -> str | None:
    given = {f"--{option.replace('_', '-')}": value for option, value in options.items() if value is not None}
    if len(given) > 1:
        raise InvalidSetting(f"{' and '.join(given)} cannot be used together. Fix: pass only one of them")
    return next(iter(given.values()), None)


def discover(environment: Mapping[str, str] | None = None) -> Catalog:
    """Return the catalog for the running command. Pass ``{}`` to ignore the shell's variables."""
    return Catalog(current_inventory(), os.environ if environment is None else environment)


@dataclass(frozen=True, slots=True)
class Catalog:
    """The components in an account and Region, or in the shell. A failed lookup raises `DeploymentNotFound`."""

    inventory: Inventory
    environment: Mapping[str, str]

    def one[ComponentT: Component[Any]](self, kind: type[ComponentT], target: Target = UNNAMED) -> ComponentT:
        return only(self.matching(kind, target))

    def matching[ComponentT: Component[Any]](
        self, kind: type[ComponentT], target: Target = UNNAMED
    ) -> list[ComponentT]:
        """Return the components of a kind that match. Raise `NoDeployment` if there are none."""
        functions = self._search(target, kind.describes, with_workers=kind.can_be_worker)
        if matches := kind.among(functions, target.name):
            if kind is not PayloadUser:  # `reconcile` has its own warning
                self._warn_of_others(kind.noun, target, functions)
            return matches
        inventory = self.inventory
        if others := kind.among(functions):
            problem = f"There is no {kind.noun} {target.name} in {inventory.location}"
            fix = f"name one of these with {kind.option}: {labels(others)}"
            raise inventory.not_found(problem, fix, function=target.function)
        if target.function is None:
            raise inventory.not_found(f"No {kind.noun} is deployed in {inventory.location}", CHECK_ACCOUNT)
        raise NoDeployment(
            f"Function {target.function} is not part of any {kind.noun}: it has no "
            f"{kind.settings_class.variable(kind.required[0])} environment variable. Fix: pass a different function"
        )

    def all(self, target: Target = UNNAMED) -> list[Component[Any]]:
        """Return the matching consumers or, if there are none, other matching components.

        Without a name, return every component. That list is empty if all the library's functions are `unreadable`.
        """
        if target.is_empty and not self.is_limited_by_shell(target):
            components = components_among(self.functions())
            if components or unreadable(self.inventory.functions):
                return components
            fix = f"{CHECK_ACCOUNT}, or deploy your pipeline's stack, because its queue and data alone aren't listed"
            raise NoDeployment(f"No pipeline is deployed in {self.inventory.location}. Fix: {fix}")
        try:
            return [*self.matching(Consumer, target)]
        except NoDeployment:
            if others := components_among(self.inventory.named(target.function), target.name):
                return others
            raise

    def is_limited_by_shell(self, target: Target = UNNAMED) -> bool:
        return target.is_empty and Consumer.describes(self.environment)

    def functions(self, stack: str | None = None) -> list[DeployedFunction]:
        """Return the functions and workers of a stack. Without one, return the shell's consumer, or the account's."""
        if stack is not None:
            names = {resource.get("PhysicalResourceId", "") for resource in self.inventory.stack_resources(stack)}
            self.inventory.reject_outdated(lambda function: function.name in names)
            return [one for one in self.inventory.functions_and_workers(stack) if one.worker or one.name in names]
        if self.is_limited_by_shell():
            return [DeployedFunction(None, self.environment)]
        self.inventory.reject_outdated(lambda _: True)
        return self.inventory.functions_and_workers()

    def consumer_or_ingest(self, target: Target = UNNAMED) -> Consumer | Ingest:
        """Return the owner of a dead-letter queue: a consumer, or an ingest if it's asked for or no consumer fits."""
        if target.is_ingest:
            return self.one(Ingest, target)
        try:
            return self.one(Consumer, target)
        except NoDeployment as no_consumer:
            with suppress(NoDeployment):
                return self.one(Ingest, target)
            raise no_consumer from None

    def consumers_of(self, queue_url: str) -> list[Consumer]:
        def reads_queue(variables: Mapping[str, str], name: str | None) -> bool:
            return Consumer.describes(variables) and name in {None, variables[ConsumerSettings.variable("queue_url")]}

        functions: Sequence[DeployedFunction] = []
        try:
            functions = self._search(Target(name=queue_url), reads_queue, with_workers=True)
        except WorkersUnknown as error:
            self.inventory.report_left_out(str(error))
        if not (consumers := Consumer.among(one for one in functions if one.queue_url == queue_url)):
            self.inventory.report_unreadable("The queue's consumer may have been missed")
        return consumers

    def database_url(self, target: Target = UNNAMED) -> str:
        """Return the URL of the PostgreSQL database of the named consumer or outbox, or of the only database."""
        functions: Sequence[DeployedFunction] = []
        try:
            functions = self._search(target, _databases_in, with_workers=True)
        except WorkersUnknown as error:
            self.inventory.report_left_out(str(error))
        options = {
            url: f"--component {service}" if service else f"--function {function.deployed_name}"
            for function in functions
            for url, service in _databases_in(function.variables, target.name).items()
        }
        if not options:
            named = "" if target.name is None else f" under the name {target.name}"
            problem = f"No inbox or outbox in PostgreSQL is deployed{named} in {self.inventory.location}"
            raise self.inventory.not_found(problem, "name a database with --database", function=target.function)
        if len(options) > 1:
            choices = ", ".join(sorted(options.values()))
            raise DeploymentNotFound(f"There are {len(options)} databases. Fix: add one of these: {choices}")
        self._warn_of_others("database", target, functions)
        return next(iter(options))

    def archive_bucket(self, dlq_url: str, target: Target = UNNAMED) -> str | None:
        bucket = self._monitor_variables(dlq_url, target).get(_ARCHIVE_BUCKET)
        if not bucket and _monitors(self.inventory.already_read(), dlq_url):  # reading it would need more permissions
            self.inventory.report_left_out(
                f"Archived messages are left out. To include them, unset {CONSUMER_VARIABLE}"
            )
        return bucket

    def archive_settings(self, dlq_url: str, target: Target = UNNAMED) -> DeadLetterSettings | None:
        """Return the settings of the monitor that archives a dead-letter queue, or None if they can't be found."""
        with suppress(InvalidSetting):
            return DeadLetterSettings.from_environment(self._monitor_variables(dlq_url, target))
        return None

    def _monitor_variables(self, dlq_url: str, target: Target) -> Mapping[str, str]:
        if target.function is None and any(map(self.environment.get, (_ARCHIVE_BUCKET, CONSUMER_VARIABLE))):
            return self.environment
        self.inventory.reject_outdated(lambda function: bool(_monitors([function], dlq_url)))
        monitors = _monitors(self.inventory.functions, dlq_url)
        if len(monitors) > 1:
            raise DeploymentNotFound(
                "The dead-letter queue has more than one archive. Fix: run the `dlq` commands once for each "
                f"--archive-bucket: {', '.join(sorted(monitors))}"
            )
        if not monitors:
            self.inventory.report_unreadable("Archived messages may be left out", _MONITOR_HANDLERS)
        return next(iter(monitors.values()), {})

    def _warn_of_others(self, noun: str, target: Target, searched: Sequence[DeployedFunction]) -> None:
        if not target.is_unique and searched[0].deployed_name is not None:
            self.inventory.report_unreadable(f"There may be another {noun}")

    def _search(
        self, target: Target, describes: Callable[[Mapping[str, str], str | None], object], *, with_workers: bool
    ) -> Sequence[DeployedFunction]:
        """Return the functions to choose from, following the search order.

        ``describes`` says whether variables belong to the wanted kind of component, and have a name if it isn't None.
        """
        if target.function is not None:
            return self.inventory.named(target.function)
        if describes(self.environment, target.name):
            return [DeployedFunction(None, self.environment)]
        self.inventory.reject_outdated(lambda function: function.mentions(target.name))
        functions = [one for one in self.inventory.functions if describes(one.variables, None)]
        has_match = any(describes(one.variables, target.name) for one in functions)
        if with_workers and not (has_match and target.is_unique):
            try:
                functions += self.inventory.workers()
            except WorkersUnknown as error:  # permission to read stacks is optional if a Lambda function matches
                if not functions:
                    raise
                if not has_match:
                    self.inventory.report_left_out(str(error))
        return functions


def only[ComponentT: Component[Any]](matches: Sequence[ComponentT], *, remark: str = "") -> ComponentT:
    first, *others = matches
    if others:
        raise DeploymentNotFound(
            f"There is more than one {first.noun}{remark}. "
            f"Fix: name one with {first.option} or --function: {labels(matches)}"
        )
    return first


def _databases_in(variables: Mapping[str, str], name: str | None) -> dict[str, str | None]:
    databases = {}
    for settings, *fields in ((ConsumerSettings, "inbox_table", "consumer"), (RelaySettings, "table", "name")):
        table, short_name, service = (variables.get(settings.variable(field)) for field in (*fields, "service"))
        if table and is_database_url(table) and name in {None, short_name, service}:
            databases[table] = service
    return databases


def _monitors(functions: Iterable[DeployedFunction], dlq_url: str) -> dict[str, Mapping[str, str]]:
    return {
        bucket: one.variables
        for one in functions
        if (bucket := one.variables.get(_ARCHIVE_BUCKET))
        and one.variables.get(DeadLetterSettings.variable("dlq_url")) == dlq_url
    }

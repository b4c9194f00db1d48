"""The kinds of component that can be deployed, and how each is recognized by its environment variables.

Variables are used instead of tags or a registry, because the functions of every release have them, as do workers and
the operator's shell.
"""

import shlex
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, ClassVar, Final, Self, cast

from claim_check.errors import InvalidSetting
from claim_check.settings import (
    ConsumerSettings,
    DeadLetterSettings,
    IngestSettings,
    ProducerSettings,
    ReconcilerSettings,
    ReconciliationSettings,
    RelaySettings,
    WebhookSettings,
)
from claim_check.spec.environment import Settings
from claim_check.spec.tables import is_database_url
from claim_check_ops.discovery.inventory import CONSUMER_FIELDS, DeployedFunction

CONSUMER_VARIABLE: Final = ConsumerSettings.variable("consumer")


@dataclass(frozen=True)
class Component[SettingsT: Settings]:
    """One deployed component. Each subclass is a kind of component.

    Attributes:
        functions: Its Lambda functions, such as an outbox's relay and sweep, or else its worker or this process.
        noun: The word for this kind in messages.
        option: The CLI option that selects a component of this kind by name.
        required: The settings that mark a function as this kind, and that tell two components apart. The first is the
            component's short name.
        alias: Another variable whose value selects the component.
        fullest: A setting that only the function with the fullest configuration has.
    """

    functions: Sequence[DeployedFunction]

    noun: ClassVar[str]
    option: ClassVar[str]
    settings_class: ClassVar[type[Settings]]
    required: ClassVar[tuple[str, ...]]
    alias: ClassVar[str] = ""
    fullest: ClassVar[str] = ""
    can_be_worker: ClassVar[bool] = False

    @classmethod
    def describes(cls, variables: Mapping[str, str], name: str | None = None) -> bool:
        required = [variables.get(cls.settings_class.variable(field)) for field in cls.required]
        return None not in required and name in {None, required[0], cls._service(variables), variables.get(cls.alias)}

    @classmethod
    def among(cls, functions: Iterable[DeployedFunction], name: str | None = None) -> list[Self]:
        groups = defaultdict[tuple[str | None, ...], list[DeployedFunction]](list)
        for one in sorted(functions, key=lambda one: (not cls.describes(one.variables, name), one.deployed_name or "")):
            if cls.describes(one.variables):
                groups[cls._identity(one.variables)].append(one)
        return [cls(members) for members in groups.values() if cls.describes(members[0].variables, name)]

    @classmethod
    def _identity(cls, variables: Mapping[str, str]) -> tuple[str | None, ...]:
        return tuple(variables[cls.settings_class.variable(field)] for field in cls.required)

    @classmethod
    def _service(cls, variables: Mapping[str, str]) -> str | None:
        return variables.get(cls.settings_class.variable("service"))

    @property
    def function(self) -> DeployedFunction:
        return max(self.functions, key=lambda one: self.settings_class.variable(self.fullest) in one.variables)

    @cached_property
    def settings(self) -> SettingsT:
        """The parsed settings. An error names their function, or else it would seem to be about the user's shell."""
        try:
            return self.settings_with()
        except InvalidSetting as error:
            raise InvalidSetting(
                f"{self.function.deployed_name or 'Your shell'} has invalid settings: {error}"
            ) from error

    def settings_with(self, **options: Any) -> SettingsT:
        variables = {**self.function.variables, **self.settings_class.to_environment(**options)}
        return cast("SettingsT", self.settings_class.from_environment(variables))

    @property
    def service(self) -> str | None:
        """The name that the constructs gave it, such as ``Shop/orders``. It includes the stack, so it's unique.

        The shortest one among the functions is used, because a producer's name is its pipeline's plus a suffix.
        """
        return min(filter(None, (self._service(one.variables) for one in self.functions)), key=len, default=None)

    @property
    def short_name(self) -> str:
        """The name without a stack, which other components may share."""
        return self.function.variables[self.settings_class.variable(self.required[0])]

    @property
    def name(self) -> str:
        """The name that ``claim-check status`` prints."""
        return self.service or self.short_name

    @property
    def selector(self) -> str:
        """The shell-quoted option that selects it in a suggested command, or "" if the shell's variables do."""
        if self.service:
            return shlex.join([self.option, self.service])
        return shlex.join(["--function", self.function.deployed_name]) if self.function.deployed_name else ""


class Consumer(Component[ConsumerSettings]):
    noun = "consumer"
    option = "--consumer"
    settings_class = ConsumerSettings
    required = CONSUMER_FIELDS
    can_be_worker = True


class Pipeline(Component[ProducerSettings]):
    """A destination to publish to: the consumer and the producers that share a queue and a bucket."""

    noun = "pipeline"
    option = "--pipeline"
    settings_class = ProducerSettings
    required = ("queue_url", "bucket")
    alias = CONSUMER_VARIABLE
    fullest = "before_send_seconds"
    can_be_worker = True


class PayloadUser(Component[ConsumerSettings]):
    """An inbox whose events have their payloads in a bucket. It's named by that bucket."""

    noun = "payload bucket"
    option = "--bucket"
    settings_class = ConsumerSettings
    required = ("bucket", "consumer", "inbox_table")
    can_be_worker = True


class Ingest(Component[IngestSettings]):
    """The function of an `S3Ingest` that applies notifications."""

    noun = "ingest"
    option = "--ingest"
    settings_class = IngestSettings
    required = ("name", "queue_url", "apply_put")


class Ledger(Component[ReconciliationSettings]):
    """An `S3Ingest`'s ledger and bucket, which either of its functions describes."""

    noun = "ingest"
    option = "--ingest"
    settings_class = ReconciliationSettings
    required: ClassVar[tuple[str, ...]] = ("name", "bucket", "queue_url")
    fullest = "every_seconds"


class LedgerReconciler(Ledger):
    """The scheduled function of an `S3Ingest`, which compares the bucket with the ledger."""

    noun = "reconciler"
    required = (*Ledger.required, "every_seconds")


class Outbox(Component[RelaySettings]):
    noun = "outbox"
    option = "--outbox"
    settings_class = RelaySettings
    required = ("name", "table", "ttl_seconds")

    @classmethod
    def _identity(cls, variables: Mapping[str, str]) -> tuple[str | None, ...]:
        """Include the destinations of an outbox in a database, because others there may have the same name."""
        is_shared = is_database_url(variables[RelaySettings.variable("table")])
        return *super()._identity(variables), variables.get(RelaySettings.variable("destinations")) if is_shared else ""


class Archive(Component[DeadLetterSettings]):
    noun = "archive"
    option = "--consumer"
    settings_class = DeadLetterSettings
    required = ("consumer", "dlq_url", "archive_bucket")


class Reconciler(Component[ReconcilerSettings]):
    noun = "reconciler"
    option = "--reconciler"
    settings_class = ReconcilerSettings
    required = ("bucket", "name")
    alias = ReconcilerSettings.variable("name")

    @classmethod
    def _identity(cls, variables: Mapping[str, str]) -> tuple[str | None, ...]:
        """Include the service name, because another stack's reconciler may have the same name and bucket."""
        return *super()._identity(variables), cls._service(variables)


class Webhooks(Component[WebhookSettings]):
    noun = "webhook consumer"
    option = "--consumer"
    settings_class = WebhookSettings
    required = ("table", "secret")
    alias = CONSUMER_VARIABLE

    @classmethod
    def _service(cls, variables: Mapping[str, str]) -> str | None:
        return variables.get(ConsumerSettings.variable("service"))


def components_among(functions: Sequence[DeployedFunction], name: str | None = None) -> list[Component[Any]]:
    """Return the components that run on their own. The other kinds are only different views of the same functions."""
    kinds: Sequence[type[Component[Any]]] = Consumer, Ingest, Outbox, Archive, LedgerReconciler, Reconciler, Webhooks
    return [component for kind in kinds for component in kind.among(functions, name)]


def labels(components: Sequence[Component[Any]]) -> str:
    """List components for the user to choose from. One that has no unique name is followed by its function's name."""
    services = [one.service for one in components]
    texts = (
        one.name
        if one.service and services.count(one.service) == 1
        else f"{one.short_name} ({one.function.deployed_name})"
        for one in components
    )
    return ", ".join(sorted(texts))

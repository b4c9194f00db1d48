"""Finds everything in the templates that runs the library, and reads its settings from its environment variables."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from claim_check.settings import PRODUCER_OUTPUT, WORKER_OUTPUT, ConsumerSettings, IngestSettings, RelaySettings
from claim_check.spec.environment import SETTING_PREFIX, Settings
from claim_check_cdk.base.templates import Resource, Templates, UnknownValueError, parse_json
from claim_check_cdk.rules.queue_timing import QUEUE

FUNCTION: Final = "AWS::Lambda::Function"
_TASK_DEFINITION: Final = "AWS::ECS::TaskDefinition"


@dataclass(frozen=True, slots=True)
class Deployment:
    """A function, container, or stack output that has the library's settings in its ``variables``.

    ``host`` is the function or task definition. An output has none: it configures a process that runs elsewhere.
    """

    templates: Templates
    host: Resource | None
    variables: Mapping[str, Any]

    @property
    def consumes(self) -> type[ConsumerSettings | IngestSettings] | None:
        """The settings class for a consumer or an ingester, or None if the deployment is neither."""
        if self.setting(IngestSettings, "apply_put") is not None:
            return IngestSettings
        needed = ("consumer", "queue_url", "inbox_table")
        return ConsumerSettings if all(self.setting(ConsumerSettings, name) for name in needed) else None

    @property
    def emits_metrics(self) -> bool:
        has_service = any(name.startswith(SETTING_PREFIX) and name.endswith("_SERVICE") for name in self.variables)
        return has_service or self.consumes is not None

    @property
    def is_relay(self) -> bool:
        """Whether this function or container is an outbox relay, judging by a variable that only relays have."""
        return self.setting(RelaySettings, "ttl_seconds") is not None

    @property
    def queue(self) -> Resource | None:
        """The queue that the deployment reads. None if the queue is imported, or if the deployment reads no queue."""
        kind = self.consumes
        return None if kind is None else self.resource(kind, "queue_url", QUEUE)

    def setting(self, kind: type[Settings], name: str) -> Any:
        """Return a setting's value, which may be a placeholder, or None if it isn't set."""
        return self.variables.get(kind.variable(name))

    def number(self, kind: type[Settings], name: str) -> int | None:
        """Return a numeric setting, or None if it isn't set.

        If the value is known only at deployment, this raises `UnknownValueError` for a function or task, and returns
        None for a stack output.
        """
        value = self.setting(kind, name)
        if value is not None and self.host is not None:
            return self.host.expect(value, int, kind.variable(name))
        return int(value) if str(value).isdecimal() else None

    def resource(self, kind: type[Settings], name: str, *types: str) -> Resource | None:
        """Return the resource that a setting refers to, or None if it isn't set or the resource is imported."""
        return self.templates.referenced(self.setting(kind, name), *types)


def deployments(templates: Templates) -> Iterator[Deployment]:
    for host, variables in _environments(templates):
        if isinstance(variables, dict) and any(name.startswith(SETTING_PREFIX) for name in variables):
            yield Deployment(templates, host, variables)


def _environments(templates: Templates) -> Iterator[tuple[Resource | None, object]]:
    for host in templates.of_type(FUNCTION, _TASK_DEFINITION):
        try:
            yield host, host.raw("Environment.Variables")
            for container in host.objects("ContainerDefinitions"):
                entries = [host.expect(entry, dict, "Environment") for entry in container.get("Environment") or ()]
                yield host, {str(entry.get("Name")): entry.get("Value") for entry in entries}
        except UnknownValueError:
            continue  # It may not run the library at all. If it does, `functions.check_variables` warns.
    for template in templates.all:
        for name in template.body.get("Outputs", {}):
            if PRODUCER_OUTPUT in name or WORKER_OUTPUT in name:
                yield None, parse_json(template.output(name))

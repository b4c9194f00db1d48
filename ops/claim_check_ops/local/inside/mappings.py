"""Honors an event source mapping's ``Enabled`` property, and its move to or from an alias.

Unpatched, MiniStack reports disabled mappings as enabled, and keeps invoking the version that a mapping started with.
"""

# ruff: noqa: SLF001 - MiniStack has neither types nor hooks, and its version is pinned

from typing import Any, TypeAlias

_Resource: TypeAlias = tuple[str, object]
"""A resource's physical ID and attributes."""


def install(provisioners: Any, service: Any) -> None:
    """Patch MiniStack's CloudFormation provisioners. ``service`` is its ``lambda_svc`` module."""

    def set_polling(mapping: _Resource, properties: dict[str, Any]) -> _Resource:
        enabled = properties.get("Enabled", True) not in (False, "false")
        service._esms[mapping[0]].update(Enabled=enabled, State="Enabled" if enabled else "Disabled")
        return mapping

    def create(logical_id: str, properties: dict[str, Any], stack: object) -> _Resource:
        return set_polling(provisioners._lambda_esm_create(logical_id, properties, stack), properties)

    def update(uuid: str, old_properties: dict[str, Any], properties: dict[str, Any], stack: object) -> _Resource:
        updated: _Resource = provisioners._lambda_esm_update(uuid, old_properties, properties, stack)
        _, qualifier = service._resolve_name_and_qualifier(properties["FunctionName"])
        service._esms[updated[0]]["Qualifier"] = qualifier
        return set_polling(updated, properties) if "Enabled" in {**old_properties, **properties} else updated

    provisioners._RESOURCE_HANDLERS["AWS::Lambda::EventSourceMapping"].update(create=create, update=update)

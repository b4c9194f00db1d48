"""Makes MiniStack update a nested stack in place.

Unpatched, it forgets the attributes of unchanged resources, so references to them fail. The random seed of a bucket's
name also leaks into the names of later resources. Their first update expects another name, and replaces them.
"""

# ruff: noqa: SLF001 - MiniStack has neither types nor hooks, and its version is pinned

from contextvars import copy_context
from typing import Any


def install(cloudformation: Any) -> None:
    """Patch MiniStack's provisioners. Its code for top-level stacks has already imported the original functions."""
    provisioners = cloudformation.provisioners
    create = provisioners._provision_resource
    update = provisioners._update_resource

    def create_without_leaking_seed(*arguments: object) -> object:
        return copy_context().run(create, *arguments)

    def update_with_attributes(*arguments: object) -> object:
        *_, stack, logical_id = arguments
        resource = cloudformation._stacks[stack]["_resources"][logical_id]
        return update(*arguments, old_attrs=resource["Attributes"])

    provisioners._provision_resource = create_without_leaking_seed
    provisioners._update_resource = update_with_attributes

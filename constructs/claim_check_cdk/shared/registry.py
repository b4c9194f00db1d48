"""State that the constructs of an app share."""

from __future__ import annotations

from collections import defaultdict
from typing import Any, cast

from constructs import Construct, IConstruct


class Registry(Construct):
    """What the constructs of an app must know of each other. Metadata would be read from Node.js field by field.

    Attributes:
        used: By purpose: the path of each user, its resources, and its part of them.
        staged: By topic: the longest time for which events wait in an outbox, seconds.
        connections: By database: the path of each user, and its number of connections.
    """

    def __init__(self, app: IConstruct, construct_id: str) -> None:
        """Use `of`."""
        super().__init__(cast("Construct", app), construct_id)
        self.used = defaultdict[str, list[tuple[str, Any, Any]]](list)
        self.staged = defaultdict[str, int](int)
        self.connections = defaultdict[str, list[tuple[str, int]]](list)

    @classmethod
    def of(cls, construct: IConstruct) -> Registry:
        """The registry of a construct's app."""
        app = construct.node.root
        found = app.node.try_find_child("ClaimCheckRegistry")
        return found if isinstance(found, cls) else cls(app, "ClaimCheckRegistry")

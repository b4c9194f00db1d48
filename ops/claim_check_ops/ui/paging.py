"""One page of a long list."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final, Generic, TypeVar

from flask import request

_Item = TypeVar("_Item")

PAGE_SIZE: Final = 25


class Page(Generic[_Item]):
    """The page that the address names, or the nearest one that exists.

    Attributes:
        first: Position of its first item in the list, starting at 1.
        last: Position of its last item.
    """

    def __init__(self, items: Sequence[_Item]) -> None:
        """Cut the page out of all items."""
        self.total = len(items)
        self.pages = max(1, math.ceil(self.total / PAGE_SIZE))
        self.number = min(max(1, request.args.get("page", 1, int)), self.pages)
        start = (self.number - 1) * PAGE_SIZE
        self.items = items[start : start + PAGE_SIZE]
        self.first = start + 1
        self.last = start + len(self.items)

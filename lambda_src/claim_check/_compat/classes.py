"""Gives an object, such as a `PayloadStore`, the behavior of an earlier release by reassigning its ``__class__``.

This is needed when a class has kept its name but changed its behavior since that release.
"""

from __future__ import annotations


def become(instance: object, former: type, today: type) -> None:
    """Change an instance's class from the current class, ``today``, to an earlier release's class, ``former``.

    An instance of an application's subclass keeps the overrides of that subclass.
    """
    kind = type(instance)
    if kind is today:
        instance.__class__ = former
    elif not issubclass(kind, former):
        instance.__class__ = type(kind.__name__, (kind, former), {"__module__": kind.__module__})

"""Warnings for deprecated names, arguments, and variables."""

from __future__ import annotations

from claim_check.caller_warning import warn_caller


def warn(text: str) -> None:
    """Issue a `DeprecationWarning` that points at the nearest line outside this library."""
    warn_caller(text, DeprecationWarning)


def deprecated(former: str, replacement: str) -> None:
    """Warn that something is deprecated but still works, and name its replacement."""
    warn(f"{former} is deprecated; use {replacement}")


def without_effect(former: str) -> None:
    """Warn that a deprecated setting or argument has no effect."""
    warn(f"{former} is deprecated, and has no effect; remove it")


def warn_visibly(text: str) -> None:
    """Issue a `FutureWarning` for a change in behavior, because Python hides `DeprecationWarning` by default."""
    warn_caller(text, FutureWarning)


def without_tracer(former: str) -> None:
    """Warn that the tracing setting named by ``former`` has no effect, because the X-Ray tracer was removed."""
    warn_visibly(
        f"{former} has no effect: the X-Ray tracer was removed. Fix: remove the setting, and set up OpenTelemetry in "
        "the process; the library then creates its spans"
    )

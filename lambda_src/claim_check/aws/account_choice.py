"""Notices when a program chooses a profile, a Region, or keys that the library's own session doesn't use.

That session reads the environment once, and is separate from boto3's default session. Following the program's choice
would send a released program's events somewhere else, so the library only warns.
"""

from __future__ import annotations

import os
import sys

import botocore.session


class AccountChoice:
    """The profile, Region, and access key that a session started with. It never resolves credentials."""

    def __init__(self, session: botocore.session.Session) -> None:
        self._environment = _chosen_in_environment()
        self._in_use = self._environment | {"region": session.get_config_variable("region")}

    def is_overridden(self) -> bool:
        """Return whether the program has chosen something else, for boto3 or by changing the environment."""
        changed = _chosen_in_environment().items() - self._environment.items()
        return any(value != self._in_use[name] for name, value in [*changed, *_chosen_for_boto3().items()])


def _chosen_in_environment() -> dict[str, str | None]:
    return {
        "profile": os.environ.get("AWS_DEFAULT_PROFILE") or os.environ.get("AWS_PROFILE") or "default",
        "region": os.environ.get("AWS_DEFAULT_REGION") or os.environ.get("AWS_REGION") or None,
        "access_key": os.environ.get("AWS_ACCESS_KEY_ID") or None,
        "config_file": os.environ.get("AWS_CONFIG_FILE"),
        "credentials_file": os.environ.get("AWS_SHARED_CREDENTIALS_FILE"),
    }


def _chosen_for_boto3() -> dict[str, str | None]:
    """Return what the program passed to ``boto3.setup_default_session``, without importing boto3."""
    default = getattr(sys.modules.get("boto3"), "DEFAULT_SESSION", None)
    if default is None:
        return {}
    session = default._session  # noqa: SLF001 - boto3 doesn't say which values were passed to it
    passed = session.instance_variables()
    chosen: dict[str, str | None] = {name: passed[name] for name in ("profile", "region") if passed.get(name)}
    credentials = session._credentials  # noqa: SLF001 - the public method would resolve them
    if credentials is not None and credentials.method == "explicit":
        chosen["access_key"] = credentials.access_key
    elif "profile" in chosen:
        chosen["access_key"] = None  # unlike AWS_PROFILE, a profile that's named in code overrides exported keys
    return chosen

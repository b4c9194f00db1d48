"""Hides the user's real AWS settings from a process that uses the emulator."""

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Final

OVERRIDING_VARIABLES: Final = ("AWS_PROFILE", "AWS_DEFAULT_PROFILE", "AWS_SESSION_TOKEN", "AWS_CREDENTIAL_EXPIRATION")
"""The variables that users must unset in their shell, because the emulator's variables don't override them."""

_LOOPBACK: Final = "127.0.0.1,localhost"


def isolated(variables: Mapping[str, str]) -> dict[str, str]:
    """Return a copy of the environment variables without the AWS and CDK settings, which may name a real account."""
    kept = {name: value for name, value in variables.items() if not name.startswith(("AWS_", "CDK_"))}
    return kept | isolating_variables(variables)


def isolating_variables(variables: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that hide AWS's files and metadata, and add loopback to the hosts without a proxy."""
    hosts = variables.get("no_proxy") or variables.get("NO_PROXY") or _LOOPBACK
    if hosts != "*" and _LOOPBACK not in hosts:
        hosts += f",{_LOOPBACK}"
    files = {"AWS_CONFIG_FILE": os.devnull, "AWS_SHARED_CREDENTIALS_FILE": os.devnull}
    return files | {"AWS_EC2_METADATA_DISABLED": "true", "NO_PROXY": hosts, "no_proxy": hosts}


@contextmanager
def isolated_process() -> Iterator[None]:
    """Hide the real AWS settings from this process's environment until the block ends."""
    before = dict(os.environ)
    replace_environment(isolated(before))
    try:
        yield
    finally:
        replace_environment(before)


def replace_environment(variables: Mapping[str, str]) -> None:
    """Replace this process's entire environment with the given variables."""
    for name in os.environ.keys() - variables.keys():
        del os.environ[name]
    os.environ.update(variables)

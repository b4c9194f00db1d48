"""Applies ``--profile`` and ``--region``.

They change this process's environment, so that a worker's handler and its child processes follow them too.
"""

import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from typing import Any, Final

import botocore.session

from claim_check.errors import InvalidSetting
from claim_check_ops.shell.aws import new_session

_PROFILE: Final = ("AWS_DEFAULT_PROFILE", "AWS_PROFILE")  # in botocore's order of precedence
_WEB_IDENTITY: Final = ("AWS_ROLE_ARN", "AWS_ROLE_SESSION_NAME", "AWS_WEB_IDENTITY_TOKEN_FILE")
_KEYS: Final = (
    "AWS_ACCESS_KEY_ID",
    "AWS_ACCOUNT_ID",
    "AWS_CREDENTIAL_EXPIRATION",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SECURITY_TOKEN",
    "AWS_SESSION_TOKEN",
)


@contextmanager
def chosen_account(profile: str | None, region: str | None, *, runs_handler: bool) -> Iterator[None]:
    """Send this process's AWS requests to a profile's account, a Region, or both, inside a ``with`` block."""
    with ExitStack() as changes:
        changes.callback(_restore_environment, dict(os.environ))
        changes.callback(_swap_boto3_session, _swap_boto3_session(None))
        if region:
            os.environ.update(AWS_REGION=region, AWS_DEFAULT_REGION=region)
        if profile:
            _export_profile(profile, runs_handler=runs_handler)
        hooks = []
        if profile and exported_profile() is None:  # the keys had to stay, and only a profile named in code beats them
            hooks.append(lambda session: session.set_config_variable("profile", profile))
        with new_session(*hooks):
            yield


def exported_profile() -> str | None:
    """Return the profile that a variable selects, unless exported credentials override it."""
    if os.environ.get("AWS_ACCESS_KEY_ID") or os.environ.get("AWS_WEB_IDENTITY_TOKEN_FILE"):
        return None
    return next(filter(None, map(os.environ.get, _PROFILE)), None)


def _export_profile(profile: str, *, runs_handler: bool) -> None:
    _unset(*_PROFILE, *_WEB_IDENTITY)
    session = botocore.session.get_session()
    if profile not in session.available_profiles:
        files = " or ".join(map(session.get_config_variable, ("config_file", "credentials_file")))
        raise InvalidSetting(f"--profile {profile}: not in {files}. Fix: use one from `aws configure list-profiles`")
    os.environ["AWS_PROFILE"] = profile
    if not _needs_exported_keys(profile, session.full_config["profiles"]):
        _unset(*_KEYS)
    elif runs_handler:
        raise InvalidSetting(
            f"--profile {profile}: relies on credential_source = Environment, so your handler's own clients would use "
            "the exported keys instead of its role. Fix: put those keys in another profile, and name that one as "
            "source_profile instead"
        )


def _needs_exported_keys(name: str, profiles: Mapping[str, Mapping[str, str]]) -> bool:
    unseen = dict(profiles)  # a profile can be its own source
    while profile := unseen.pop(name, None):
        if profile.get("credential_source", "").lower() == "environment":
            return True
        name = profile.get("source_profile", "")
    return False


def _swap_boto3_session(session: object) -> object:
    """Replace the session behind ``boto3.client``, which keeps its first credentials. Return the previous one."""
    boto3: Any = sys.modules.get("boto3")
    if boto3 is None:
        return None
    previous = boto3.DEFAULT_SESSION
    boto3.DEFAULT_SESSION = session
    return previous


def _restore_environment(variables: Mapping[str, str]) -> None:
    _unset(*os.environ.keys() - variables.keys())
    os.environ.update(variables)


def _unset(*names: str) -> None:
    for name in names:
        os.environ.pop(name, None)

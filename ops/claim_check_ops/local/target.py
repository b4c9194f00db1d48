"""Finds the account and Region that a synthesized app targets, so that the emulator can use the same ones."""

import json
from pathlib import Path
from typing import Any, Final, NamedTuple

from claim_check_ops.local.installation import EmbeddedAwsError

WITHOUT_ENV: Final = 'leave out env= when app.node.try_get_context("claim-check:local") is set'


class Target(NamedTuple):
    """An AWS account ID and Region."""

    account: str
    region: str

    def __str__(self) -> str:
        return f"aws://{self.account}/{self.region}"


class OtherTargetError(EmbeddedAwsError):
    """The app's stacks target a different account or Region than the emulator's."""

    def __init__(self, targets: dict[str, Target], current: Target) -> None:
        """Build an error message that lists the account and Region of each stack.

        ``current`` is the emulator's account and Region. The ``wanted`` attribute is set to the first value in
        ``targets`` that differs from ``current``.
        """
        stacks = "".join(f"  {stack}: {target}\n" for stack, target in targets.items())
        super().__init__(
            f"The emulator supports one account and Region at a time, currently {current}. The stacks need:\n{stacks}"
            f"Fix: {WITHOUT_ENV}."
        )
        self.wanted = next(target for target in targets.values() if target != current)


def require_target(assembly: Path, current: Target) -> None:
    """Raise `OtherTargetError` unless every stack can be deployed to ``current``."""
    targets = {}
    for name, artifact in _manifest(assembly).get("artifacts", {}).items():
        if artifact["type"] == "aws:cloudformation:stack":
            account, region = artifact["environment"].removeprefix("aws://").split("/")
            targets[name] = Target(
                current.account if account == "unknown-account" else account,
                current.region if region == "unknown-region" else region,
            )
    if set(targets.values()) - {current}:
        raise OtherTargetError(targets, current)


def missing_lookups(assembly: Path) -> dict[str, str | None]:
    """Return the context lookups that are missing from ``cdk.context.json``.

    The result maps each lookup's key to the account that the lookup queries.
    """
    return {lookup["key"]: lookup["props"].get("account") for lookup in _manifest(assembly).get("missing", [])}


def _manifest(assembly: Path) -> dict[str, Any]:
    file = assembly / "manifest.json"
    return json.loads(file.read_bytes()) if file.exists() else {}

"""Settings of an environment, from the context in ``cdk.json``."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from aws_cdk import Duration, RemovalPolicy
from aws_cdk import aws_logs as logs
from constructs import Node

from claim_check_cdk._compat import setting

ENVIRONMENT_CONTEXT: Final = "claim-check:environment"
ENVIRONMENTS_CONTEXT: Final = "claim-check:environments"

_REMOVAL_POLICIES: Final = {"retain": RemovalPolicy.RETAIN, "destroy": RemovalPolicy.DESTROY}
_LOG_RETENTION: Final = {
    7: logs.RetentionDays.ONE_WEEK,
    30: logs.RetentionDays.ONE_MONTH,
    90: logs.RetentionDays.THREE_MONTHS,
    365: logs.RetentionDays.ONE_YEAR,
}
_NAMES: Final = {"removalPolicy", "logRetentionDays", "maxConcurrency", "retryForMinutes", "alarmEmail"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """What differs from environment to environment.

    Attributes:
        environment: The environment's name, which ``app.py`` puts in the stack's name.
        removal_policy: What happens to data when it leaves the stack. Only ``app.py`` applies it, not the stacks.
        log_retention: How long logs are kept.
        max_concurrency: Concurrent invocations of a consumer.
        retry_for: How long a failing message is retried at least; None for five attempts.
        alarm_emails: Addresses that get each alarm, once they have confirmed SNS's mail.
        keeps_0_1: Whether the stacks keep the resources and payloads that they had in version 0.1.
    """

    environment: str
    removal_policy: RemovalPolicy = RemovalPolicy.RETAIN
    log_retention: logs.RetentionDays = logs.RetentionDays.ONE_MONTH
    max_concurrency: int = 10
    retry_for: Duration | None = None
    alarm_emails: tuple[str, ...] = ()
    keeps_0_1: bool = False

    @classmethod
    def from_context(cls, node: Node) -> Settings:
        """Read the chosen environment's settings.

        Args:
            node: The app's node; ``claim-check:environment`` names the environment.

        Raises:
            ValueError: No such environment, or a setting that does not exist or cannot be; the message lists them all.
        """
        name = node.try_get_context(ENVIRONMENT_CONTEXT)
        environments: Mapping[str, Mapping[str, Any]] = node.try_get_context(ENVIRONMENTS_CONTEXT) or {}
        if name not in environments:
            raise ValueError(
                f"{ENVIRONMENT_CONTEXT} = {name!r}: must be one of {', '.join(sorted(environments)) or 'none at all'}. "
                f"Fix: cdk … --context {ENVIRONMENT_CONTEXT}=NAME, or describe it in cdk.json."
            )
        return replace(cls._parse(name, environments[name]), keeps_0_1=setting.keeps_0_1(node.root))

    @classmethod
    def _parse(cls, name: str, given: Mapping[str, Any]) -> Settings:
        mistakes = [f"{key}: no such setting ({', '.join(sorted(_NAMES))})" for key in sorted(given.keys() - _NAMES)]
        email = given.get("alarmEmail")
        removal = given.get("removalPolicy", "retain")
        days = given.get("logRetentionDays", 30)
        minutes = given.get("retryForMinutes", 0)
        if removal not in _REMOVAL_POLICIES:
            mistakes.append(f"removalPolicy = {removal!r}: must be one of {', '.join(_REMOVAL_POLICIES)}")
        if days not in _LOG_RETENTION:
            mistakes.append(f"logRetentionDays = {days!r}: must be one of {', '.join(map(str, _LOG_RETENTION))}")
        if type(minutes) is not int or minutes < 0:
            mistakes.append(f"retryForMinutes = {minutes!r}: must be a whole number, 0 or more")
        if email is not None and (not isinstance(email, str) or "@" not in email):
            mistakes.append(f"alarmEmail = {email!r}: must be an address")
        if mistakes:
            raise ValueError(f"Environment {name!r} in cdk.json: {'; '.join(mistakes)}.")
        return cls(
            environment=name,
            removal_policy=_REMOVAL_POLICIES[removal],
            log_retention=_LOG_RETENTION[days],
            max_concurrency=given.get("maxConcurrency", 10),
            retry_for=Duration.minutes(minutes) if minutes else None,
            alarm_emails=(email,) if email else (),
        )

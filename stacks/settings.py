"""Reads the settings for one deployment environment from the context in ``cdk.json``."""

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from difflib import get_close_matches
from typing import Any, Final

from aws_cdk import Duration, Environment, RemovalPolicy
from aws_cdk import aws_logs as logs
from constructs import Node

from stacks.plain_stack import StackSettings

ENVIRONMENT_CONTEXT: Final = "claim-check:environment"
ENVIRONMENTS_CONTEXT: Final = "claim-check:environments"


_REMOVAL_POLICIES: Final = {"retain": RemovalPolicy.RETAIN, "destroy": RemovalPolicy.DESTROY}
_LOG_RETENTION: Final = {
    1: logs.RetentionDays.ONE_DAY,
    3: logs.RetentionDays.THREE_DAYS,
    5: logs.RetentionDays.FIVE_DAYS,
    7: logs.RetentionDays.ONE_WEEK,
    14: logs.RetentionDays.TWO_WEEKS,
    30: logs.RetentionDays.ONE_MONTH,
    60: logs.RetentionDays.TWO_MONTHS,
    90: logs.RetentionDays.THREE_MONTHS,
    120: logs.RetentionDays.FOUR_MONTHS,
    150: logs.RetentionDays.FIVE_MONTHS,
    180: logs.RetentionDays.SIX_MONTHS,
    365: logs.RetentionDays.ONE_YEAR,
    400: logs.RetentionDays.THIRTEEN_MONTHS,
    545: logs.RetentionDays.EIGHTEEN_MONTHS,
    731: logs.RetentionDays.TWO_YEARS,
    1096: logs.RetentionDays.THREE_YEARS,
    1827: logs.RetentionDays.FIVE_YEARS,
    2192: logs.RetentionDays.SIX_YEARS,
    2557: logs.RetentionDays.SEVEN_YEARS,
    2922: logs.RetentionDays.EIGHT_YEARS,
    3288: logs.RetentionDays.NINE_YEARS,
    3653: logs.RetentionDays.TEN_YEARS,
}
_QUEUE_RETENTION: Final = {days: Duration.days(days) for days in range(1, 15)}


@dataclass(frozen=True, kw_only=True)
class Settings(StackSettings):
    """One environment's settings: those of the plain stack, and three that belong to this app.

    Attributes:
        environment: The environment's name, which is part of each stack's name.
        removal_policy: Whether data is kept when its resource is removed or replaced.
        is_local: Whether the app is being deployed to the emulator.
    """

    environment: str
    removal_policy: RemovalPolicy = RemovalPolicy.RETAIN
    is_local: bool = False

    @classmethod
    def from_context(cls, node: Node) -> Settings:
        """Read the chosen environment's settings.

        Args:
            node: The app's construct node. Its context key ``claim-check:environment`` selects the environment.

        Raises:
            ValueError: The environment doesn't exist, or has unknown or invalid settings. The message lists them all.
        """
        name = node.try_get_context(ENVIRONMENT_CONTEXT)
        environments = _json_object(ENVIRONMENTS_CONTEXT, node.try_get_context(ENVIRONMENTS_CONTEXT) or {})
        if name not in environments:
            raise ValueError(
                f"{ENVIRONMENT_CONTEXT} = {name!r}: must be one of {', '.join(sorted(environments)) or 'none at all'}. "
                f"Fix: cdk … --context {ENVIRONMENT_CONTEXT}=NAME, or describe it in cdk.json."
            )
        _check_for_ignored_choice(node, name, environments)
        reader = _Reader(name, environments[name])
        settings = cls(
            environment=name,
            env=Environment(
                account=reader.matching("account", r"[0-9]{12}", "12 digits, in quotes"),
                region=reader.matching("region", r"[a-z]+(-[a-z]+)+-[0-9]+", "a Region, such as eu-west-1"),
            ),
            retention=reader.choice("retentionDays", _QUEUE_RETENTION),
            dead_letter_retention=reader.choice("deadLetterRetentionDays", _QUEUE_RETENTION),
            removal_policy=reader.choice("removalPolicy", _REMOVAL_POLICIES) or RemovalPolicy.RETAIN,
            log_retention=reader.choice("logRetentionDays", _LOG_RETENTION) or logs.RetentionDays.ONE_MONTH,
            max_concurrency=reader.value("maxConcurrency", 10),
            retry_for=reader.minutes("retryForMinutes"),
            alarm_emails=reader.addresses("alarmEmail"),
        )
        reader.raise_mistakes()
        if str(node.try_get_context("claim-check:local")).lower() == "true":
            # The emulator has its own account and Region, and its data is temporary.
            return replace(settings, env=None, removal_policy=RemovalPolicy.DESTROY, is_local=True)
        return settings


class _Reader:
    """Converts one environment's values, and collects the mistakes in them."""

    def __init__(self, name: str, given: object) -> None:
        self._where = f"Environment {name!r} in cdk.json"
        self._given = _json_object(self._where, given)
        self._known: set[str] = set()
        self._mistakes: list[str] = []

    def value(self, key: str, default: object = None) -> Any:
        """Return a setting's value, converting a string of digits to an integer."""
        value = self._read(key, default)
        return int(value) if isinstance(value, str) and value.isdecimal() else value

    def choice[T](self, key: str, choices: Mapping[Any, T]) -> T | None:
        value = self.value(key)
        if type(value) in {int, str} and value in choices:
            return choices[value]
        if value is not None:
            self._reject(key, f"one of {', '.join(map(str, choices))}")
        return None

    def matching(self, key: str, pattern: str, expected: str) -> str | None:
        value = self._read(key)
        if value is None:
            return None
        if not re.fullmatch(pattern, str(value)):
            self._reject(key, expected)
        return str(value)

    def minutes(self, key: str) -> Duration | None:
        minutes = self.value(key)
        if minutes is None:
            return None
        if type(minutes) is not int or minutes < 0:
            self._reject(key, "a whole number, 0 or more")
            return None
        return Duration.minutes(minutes)

    def addresses(self, key: str) -> tuple[str, ...]:
        value = self._read(key)
        if value in (None, []):
            return ()
        text = ",".join(map(str, value)) if isinstance(value, list) else str(value)
        words = tuple(dict.fromkeys(re.findall(r"[^\s,;<>]+", text)))
        if not words or isinstance(value, Mapping) or any("@" not in word for word in words):
            self._reject(key, "an address, or a list of addresses, without names")
        return words

    def raise_mistakes(self) -> None:
        """Raise one error for all invalid values, and for the keys that were never read."""
        known = ", ".join(sorted(self._known))
        unknown = [f"{key}: no such setting ({known})" for key in sorted(self._given.keys() - self._known)]
        if unknown or self._mistakes:
            raise ValueError(f"{self._where}: {'; '.join(unknown + self._mistakes)}.")

    def _read(self, key: str, default: object = None) -> object:
        self._known.add(key)
        return self._given.get(key, default)

    def _reject(self, key: str, expected: str) -> None:
        self._mistakes.append(f"{key} = {self._given[key]!r}: must be {expected}")


def _json_object(name: str, value: object) -> Mapping[str, object]:
    """Return a context value as a mapping, parsing it as JSON if ``--context`` passed it as a string."""
    if isinstance(value, str):
        with suppress(json.JSONDecodeError):
            value = json.loads(value)
    if isinstance(value, Mapping):
        return value
    raise ValueError(f'{name} = {value!r}: must be a JSON object. Fix: write it as {{"key": …}}, with double quotes.')


def _check_for_ignored_choice(node: Node, chosen: str, environments: Mapping[str, object]) -> None:
    """Raise `ValueError` if the user seems to have chosen an environment with the wrong key, such as ``env=prod``.

    Keys such as ``env`` and ``stage`` are common in other CDK apps. This app ignores them, so the user would get a
    different environment than intended.
    """
    for key, value in node.get_all_context().items():
        if not get_close_matches(key.lower(), ("env", "environment", "stage"), cutoff=0.8):
            continue
        meant = [name for name in environments if name.startswith(str(value))]
        if meant and chosen not in meant:
            fix = f"pass --context {ENVIRONMENT_CONTEXT}={meant[0]}"
            problem = f"The context key {key!r} doesn't choose the environment, which is {chosen!r}"
            raise ValueError(f"{problem}. Fix: {fix}.")

"""Lets MiniStack's CloudFormation create metric math alarms, which MiniStack otherwise rejects.

The alarms are never evaluated.
"""

# ruff: noqa: SLF001 - MiniStack has neither types nor hooks, and its version is pinned

from typing import Any, Final

_UNUSED_METRIC: Final = {"Metrics": None, "Namespace": "Emulator", "MetricName": "MetricMath"}


def install(provisioners: Any) -> None:
    """Patch MiniStack's ``cloudformation.provisioners`` module to accept metric math alarms.

    The patch replaces an alarm's metric math with a placeholder metric.
    """
    record = provisioners._cw_metric_alarm_record

    def record_without_math(name: str, properties: dict[str, Any]) -> Any:
        if properties.get("Metrics"):
            properties = properties | _UNUSED_METRIC
        return record(name, properties)

    provisioners._cw_metric_alarm_record = record_without_math

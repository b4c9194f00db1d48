"""Draws the synthesized overview of a `PipelineDashboard` with sample data: ``python -m docs.generate_dashboard``."""

import math
import re
import textwrap
from collections.abc import Iterator, Mapping, Sequence
from html import escape
from pathlib import Path
from typing import Any, Final

from aws_cdk import Annotations, App, Stack
from aws_cdk.assertions import Template

from claim_check.spec.limits import DEFAULT_PAYLOAD_DAYS
from claim_check_cdk import ClaimCheckPipeline, PipelineDashboard
from tests.support.metric_sources import body_of, unmask

PICTURE: Final = Path(__file__).parent / "images" / "dashboard.svg"
COLUMN, ROW, MINUTES = 50, 42, 60
COLORS: Final = ("#1f77b4", "#d95f02", "#2ca02c")
IN_ALARM: Final = ("DeadLetters",)
SAMPLES: Final = {
    "Published": (120, 120),
    "Processed": (118, 70),
    "NumberOfMessagesDeleted": (118, 72),
    "ApproximateNumberOfMessagesVisible": (4, 900),
    "ApproximateNumberOfMessagesNotVisible": (10, 140),
    "ApproximateAgeOfOldestMessage": (1, 410),
    "in the dead-letter queue": (0, 37),
    "HandlerFailed": (0, 48),
    "PayloadRetentionLeftDays": (DEFAULT_PAYLOAD_DAYS, DEFAULT_PAYLOAD_DAYS),
}
"""Sample values before a handler starts failing and 20 minutes later, by label or metric. All others are zero."""

Widget = Mapping[str, Any]


def samples(properties: Widget) -> dict[str, list[float]]:
    """Return the sample data for each of a widget's lines that has any, keyed by label."""
    found = {}
    lines = [line for line in properties["metrics"] if "expression" not in line[-1] and line[-1].get("visible", True)]
    for _, name, *_, options in lines:
        if ends := SAMPLES.get(options.get("label"), SAMPLES.get(name)):
            values = [ends[0] + (ends[1] - ends[0]) * max(0, minute - 40) / 20 for minute in range(MINUTES + 1)]
            found[options["label"]] = [
                value * (1 - abs(math.sin(MINUTES - at)) / 25) for at, value in enumerate(values)
            ]
    return found


def top(properties: Widget) -> float:
    """Return the maximum of a graph's y-axis. CloudWatch extends the axis to include thresholds."""
    thresholds = [annotation["value"] for annotation in properties.get("annotations", {}).get("horizontal", [])]
    return float(max([1, *thresholds, *map(max, samples(properties).values())]))


def curves(properties: Widget) -> dict[str, list[float]]:
    """Return a graph's lines, with each value as a fraction of the graph's height."""
    end = top(properties)
    return {label: [value / end for value in values] for label, values in samples(properties).items()}


def height(widgets: Sequence[Widget]) -> int:
    """Return a dashboard's height in pixels."""
    return ROW * int(max(widget["y"] + widget["height"] for widget in widgets))


def text(x: float, y: float, content: object, attributes: str = "") -> str:
    """Return an SVG text element."""
    return f'<text x="{x}" y="{y}" {attributes}>{escape(str(content))}</text>'


def draw(widget: Widget, resources: Mapping[str, Any]) -> Iterator[str]:
    """Yield the SVG elements that draw a widget."""
    properties, wide, high = widget["properties"], widget["width"] * COLUMN - 8, widget["height"] * ROW - 8
    yield f'<g transform="translate({widget["x"] * COLUMN + 4} {widget["y"] * ROW + 4})">'
    yield f'<rect width="{wide}" height="{high}" rx="8" fill="#fff" stroke="#c6c6cd"/>'
    yield text(12, 24, properties.get("title", ""), 'font-weight="bold" font-size="15"')
    if widget["type"] == "text":
        plain = re.sub(r"\]\(.*?\)|[*`\[]", "", properties["markdown"])
        lines = (line for part in plain.splitlines() for line in textwrap.wrap(part, wide // 7) or [""])
        yield from (text(12, 24 + 17 * number, line) for number, line in enumerate(lines))
    elif widget["type"] == "alarm":
        alarms = (resources[unmask(arn)["Fn::GetAtt"][0]]["Properties"] for arn in properties["alarms"])
        names = ("shop".join(alarm["AlarmName"]["Fn::Join"][1][::2]) for alarm in alarms)
        for number, name in enumerate(alarm_name for alarm_name in names if alarm_name.split()[0] in IN_ALARM):
            yield f'<rect x="{12 + 260 * number}" y="40" width="250" height="40" rx="4" fill="#d13212"/>'
            yield text(22 + 260 * number, 65, name, 'fill="#fff"')
    elif properties["view"] == "singleValue":
        for label, values in samples(properties).items():
            yield text(12, 76, round(values[-1]), 'font-size="42"') + text(12, 100, label)
    else:
        bottom = high - 56
        yield text(12, 48, round(top(properties))) + text(12, bottom, 0)
        for number, (label, shares) in enumerate(curves(properties).items()):
            points = (
                f"{44 + (wide - 56) * at // MINUTES},{bottom - (bottom - 42) * share:.0f}"
                for at, share in enumerate(shares)
            )
            yield f'<polyline points="{" ".join(points)}" fill="none" stroke="{COLORS[number]}" stroke-width="2"/>'
            yield text(12, bottom + 24 + 18 * number, label, f'fill="{COLORS[number]}"')
    yield "</g>"


def picture() -> str:
    """Render a pipeline's overview dashboard as SVG."""
    stack = Stack(App(), "shop")
    Annotations.of(stack).acknowledge_warning("claim-check:silent-alarms")
    PipelineDashboard(stack, "D", pipeline=ClaimCheckPipeline(stack, "Orders", handler="claim_check.handlers:consumer"))
    resources = Template.from_stack(stack).to_json()["Resources"]
    widgets = body_of(
        next(resource for name, resource in resources.items() if name.startswith("DDashboard"))["Properties"]
    )["widgets"]
    size = f'viewBox="0 0 {24 * COLUMN} {height(widgets)}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="13">'
    return "\n".join([head, *(line for widget in widgets for line in draw(widget, resources)), "</svg>\n"])


if __name__ == "__main__":
    PICTURE.write_text(picture(), encoding="utf-8")

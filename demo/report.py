"""Renders a run as a self-contained HTML page, with a timeline for each message and a table for each scenario."""

from collections.abc import Iterable, Sequence
from html import escape
from importlib.resources import files
from typing import Final

from claim_check_ops.shell.terminal import NOTHING
from claim_check_ops.shell.text import format_duration, iso
from demo.scenario import Row, Scenario
from demo.timeline import Segment

_LEGEND: Final = {
    "put": "The payload is stored in S3.",
    "send": "The message goes to SQS.",
    "queue": "The message waits in the queue. For the first messages, this includes the cold start.",
    "gate": "The consumer checks the message and takes a lease in its inbox table.",
    "download": "The consumer waits for the payload's first byte from S3. Inline payloads skip this step.",
    "handler": "Your code reads the payload, which is verified as it streams.",
    "commit": "The handler's writes and the inbox record are stored in one transaction.",
    "delete": "The invocation ends, and Lambda deletes the message. A permanent failure is dead-lettered first.",
}

_THEME: Final = files("claim_check_ops").joinpath("ui/static/theme.css").read_text(encoding="utf-8")

_STYLE: Final = """
:root{--put:#2f6fed;--send:#7fb0ff;--queue:light-dark(#ccd3dc,#46515f);--gate:#e9a100;--download:#0fa3a3;
--handler:#7c4dff;--commit:#1f9d55;--delete:light-dark(#8c97a6,#76818f)}
dl{display:grid;grid-template-columns:repeat(auto-fit,minmax(250px,1fr));gap:10px 24px;margin:14px 0;padding:16px 18px}
dt{font-weight:600}dd{margin:0;color:var(--soft);font-size:13px}
i{display:inline-block;width:10px;height:10px;border-radius:3px;margin-right:6px}
.message{display:grid;grid-template-columns:280px 1fr;gap:6px 24px;padding:14px 18px;
border-bottom:1px solid var(--line)}
.message:last-child{border:0}.message small{display:block;color:var(--soft)}
.message .pill{display:inline-block;margin-top:4px}
.bar{display:flex;gap:2px;height:20px;margin:4px 0 6px}.bar span{min-width:5px;border-radius:3px}
.bar .failed{outline:2px solid var(--bad);outline-offset:-2px}
.times{display:flex;flex-wrap:wrap;gap:2px 13px;font-size:13px;color:var(--soft);font-variant-numeric:tabular-nums}
.times b{color:var(--text);font-weight:600}.times .code{color:var(--bad)}
.scroll{overflow-x:auto}
@media(max-width:720px){.message{grid-template-columns:1fr}}
"""


def render(scenarios: Sequence[Scenario], *, summary: str, problems: Sequence[str], now: float) -> str:
    """Return the report's HTML. It has outcomes and timings, but never a payload, object key, or URL."""
    parts = [_paths(scenario) for scenario in scenarios] + [_table(scenario) for scenario in scenarios]
    listed = "".join(f"<li>{escape(problem)}</li>" for problem in problems)
    return f"""<!doctype html>
<html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>What happened to each message</title><style>{_THEME}{_STYLE}</style>
<main><h1>What happened to each message</h1>
<p>The claim-check-sqs example app on an emulator, {iso(now).replace("T", " ").replace("Z", " UTC")}</p>
<div class="summary {"bad" if problems else "good"}">{escape(summary)}{f"<ul>{listed}</ul>" if listed else ""}</div>
{"".join(parts)}</main></html>
"""


def _paths(scenario: Scenario) -> str:
    """Render a timeline for each of a scenario's messages, or nothing if the scenario doesn't record steps."""
    paths = scenario.paths()
    if not paths:
        return ""
    legend = "".join(f"<div><dt>{_dot(name)}{name}</dt><dd>{text}</dd></div>" for name, text in _LEGEND.items())
    return f"""<h2>The path of each message</h2>
<p>Each bar shows one message from start to finish, without any steps that weren't timed. The other scenarios have no
bars, because their rows are accounts, orders, or objects, which can involve several messages or none.</p>
<dl class="card">{legend}</dl>
<div class="card">{"".join(_message(scenario, row, paths.get(row.name, ())) for row in scenario.rows)}</div>"""


def _message(scenario: Scenario, row: Row, steps: Sequence[Segment]) -> str:
    values = dict(zip([name.lstrip(">!") for name in scenario.columns[1:]], row.values, strict=True))
    how = [str(values[name]) for name in ("sent by", "as", "size") if values[name] not in {None, NOTHING}]
    how += [_duration(sum(segment.seconds for segment in steps))] if steps else []
    bar = "".join(
        f'<span class="{"failed" if segment.error_code else ""}" title="{segment.step}: {_duration(segment.seconds)}" '
        f'style="flex:{max(segment.seconds * 1000, 1):.0f} 0 0;background:var(--{segment.step})"></span>'
        for segment in steps
    )
    times = "".join(
        f"<span>{_dot(segment.step)}{segment.step} <b>{_duration(segment.seconds)}</b>"
        f"{f' <span class=code>{escape(segment.error_code)}</span>' if segment.error_code else ''}</span>"
        for segment in steps
    )
    return f"""<div class="message"><div><b>{escape(row.name)}</b><small>{escape(" · ".join(how))}</small>
<span class="pill {"bad" if row.problems else "good"}">{escape(str(values["outcome"] or "not settled"))}</span></div>
<div><div class="bar">{bar}</div><div class="times">{times}</div></div></div>"""


def _table(scenario: Scenario) -> str:
    kinds = ["right" if name.startswith(">") else "" for name in (*scenario.columns, "ok")]
    headings = [escape(name.lstrip(">!")) for name in (*scenario.columns, "ok")]
    rows = "".join(f"<tr>{_cells('td', kinds, map(_text, row))}</tr>" for row in scenario.cells())
    return f"""<h2>{escape(scenario.title)}</h2><p>{escape(scenario.about)}</p>
<div class="card scroll"><table><tr>{_cells("th", kinds, headings)}</tr>{rows}</table></div>"""


def _cells(tag: str, kinds: Iterable[str], texts: Iterable[str]) -> str:
    return "".join(f'<{tag} class="{kind}">{text}</{tag}>' for kind, text in zip(kinds, texts, strict=True))


def _text(value: object) -> str:
    return escape(NOTHING if value in {None, ""} else str(value))


def _dot(step: str) -> str:
    return f'<i style="background:var(--{step})"></i>'


def _duration(seconds: float) -> str:
    return f"{seconds * 1000:.0f} ms" if seconds < 1 else format_duration(seconds)

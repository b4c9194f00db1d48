"""Compare one message per invocation with threads, for 1 kB payloads at 1,000 messages per second."""

import json

from typer.testing import CliRunner

from claim_check_ops.cli import app

print(f"{'handler':<9}{'batch size':>10}{'messages/s by default':>24}{'USD a month':>14}")
for seconds in ("0.1", "3"):
    for batch_size in ("1", "10"):
        options = ["--rate", "1000", "--payload", "1kB", "--seconds", seconds, "--batch-size", batch_size]
        estimate = json.loads(CliRunner().invoke(app, ["plan", *options, "--json"], catch_exceptions=False).stdout)
        ceiling = estimate["limits"][0]["messagesPerSecond"]
        print(f"{seconds + ' s':<9}{batch_size:>10}{ceiling:>24,g}{estimate['usdPerMonth']['total']:>14,.0f}")

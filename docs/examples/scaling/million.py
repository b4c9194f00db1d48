"""Print the monthly cost of a million messages, as `claim-check plan` estimates it."""

import json

from typer.testing import CliRunner

from claim_check_ops.cli import app

print(f"{'command':<60}{'USD a month':>12}")
for payload in ("1kB", "1MB", "10MB"):
    arguments = ["plan", "--rate", "0.38", "--payload", payload, "--batch-size", "1"]
    result = CliRunner().invoke(app, [*arguments, "--json"], catch_exceptions=False)
    usd = json.loads(result.stdout)["usdPerMonth"]["total"]
    print(f"{' '.join(['claim-check', *arguments]):<60}{usd:>12.0f}")

"""Compare the costs of payloads and rates, in US dollars."""

import io
import json
from contextlib import redirect_stdout
from typing import Any

from claim_check_ops.plan import AWS, plan

MEGABYTE = 1e6
PAYLOADS: dict[str, dict[str, Any]] = {
    "1 kB of JSON": {"payload": 1000},
    "50 kB of JSON": {"payload": 50_000},
    "100 kB": {"payload": 0.1 * MEGABYTE},
    "1 MB": {"payload": MEGABYTE},
    "1 MB of JSON, gzip": {"payload": MEGABYTE, "compression_ratio": 5},
    "1 MB, kept for 7 days": {"payload": MEGABYTE, "retention_days": 7},
    "1 MB, to 3 consumers": {"payload": MEGABYTE, "consumers": 3},
    "10 MB": {"payload": 10 * MEGABYTE},
}


def planned(rate: int, options: dict[str, Any]) -> dict[str, Any]:
    """What `claim-check plan --json` prints."""
    with redirect_stdout(io.StringIO()) as printed:
        plan(rate=rate, as_json=True, **options)
    estimate: dict[str, Any] = json.loads(printed.getvalue())
    return estimate


print(f"{'':<22}{'a million messages':>25}{'a month':>14}")
print(f"{'payloads':<22}{'S3 storage':>13}{'the rest':>12}{'100/s':>14}{'1,000/s':>14}{'10,000/s':>14}")
for name, options in PAYLOADS.items():
    usd = planned(1000, options)["usdPerMillionMessages"]
    months = [planned(rate, options)["usdPerMonth"]["total"] for rate in (100, 1_000, 10_000)]
    parts = f"{usd['S3 storage']:>13.2f}{usd['total'] - usd['S3 storage']:>12.2f}"
    print(f"{name:<22}{parts}{''.join(f'{month:>14,.0f}' for month in months)}")

LISTED = AWS["usd"]["S3 PUT or LIST"] * 1000  # a million payloads
DEFAULT_DAYS = planned(1000, {"payload": MEGABYTE})["retentionDays"]
READ = AWS["usd"]["DynamoDB read"] * 1e6
print(f"\n{'1 MB, and a Reconciler':<22}{'S3 storage':>13}{'reconciler':>12}")
for name, days in (("by default", DEFAULT_DAYS), ("keep_completed: 7 days", 8)):
    storage = planned(1000, {"payload": MEGABYTE, "retention_days": days})["usdPerMillionMessages"]["S3 storage"]
    print(f"{name:<22}{storage:>13.2f}{days * LISTED + (days - 3) * READ:>12.2f}")  # rows are read after 3 days

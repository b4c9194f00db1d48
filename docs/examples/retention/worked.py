"""Print what some common retention settings add up to."""

from dataclasses import replace

from claim_check_cdk import RetentionPlan

DAY = 86_400
DEFAULTS = RetentionPlan(source=4 * DAY, dlq=14 * DAY, processing=18 * 60)
PLANS = {
    "The defaults": DEFAULTS,
    "7 more days for audits": replace(DEFAULTS, audit=7 * DAY),
    "An archive that allows a redrive within 30 days": replace(DEFAULTS, archive=31 * DAY),
    "14 days in the queue, 14 in the DLQ, no redrive": replace(DEFAULTS, source=14 * DAY, redrive_rounds=0),
    "1 day in the queue, 3 in the DLQ, no redrive": replace(DEFAULTS, source=DAY, dlq=3 * DAY, redrive_rounds=0),
}

for name, plan in PLANS.items():
    print(f"{name:<50}{plan.days:>3} days")

"""What a million notifications cost, in US dollars and without free tiers."""

from claim_check_ops.plan import AWS

USD = AWS["usd"]
EVENTS = 1_000_000
BATCH = 10  # messages of an invocation on a busy queue, with batch_size=10
GB, SECONDS = 0.5, 0.05  # memory of the ingester, time for one event of a batch
WRITES = 2  # rows of a transaction: the ledger's and one of the handler's
FORWARDER_SECONDS = 0.02

direct = {
    "SQS": EVENTS * (1 + 2 / BATCH) * USD["SQS request"],
    "Lambda": EVENTS * (USD["Lambda request"] / BATCH + GB * SECONDS * USD["Lambda GB-second"]),
    "DynamoDB": EVENTS * (USD["DynamoDB read"] + 2 * WRITES * USD["DynamoDB write"]),
    "S3": EVENTS * USD["S3 GET"],
    "EventBridge": 0.0,
}
ordered = direct | {
    "SQS": EVENTS * (1 + 2 / BATCH) * USD["SQS FIFO request"],
    "Lambda": direct["Lambda"] + EVENTS * (USD["Lambda request"] + GB * FORWARDER_SECONDS * USD["Lambda GB-second"]),
    "EventBridge": EVENTS * USD["EventBridge event"],
}
listing = EVENTS / 1000 * USD["S3 PUT or LIST"]
rows = EVENTS * 0.3 / 4 * USD["DynamoDB read"]  # of 0.3 KB

print(f"{'a million events':<22}{'S3 notifies':>12}{'in order':>12}")
for name, dollars in direct.items():
    print(f"{name:<22}{dollars:>12.2f}{ordered[name]:>12.2f}")
print(f"{'sum':<22}{sum(direct.values()):>12.2f}{sum(ordered.values()):>12.2f}")
print(f"one reconciliation of a million objects: {listing + rows:.3f}")

"""What records of processed events cost in a month, in US dollars and without storage."""

from claim_check_ops.plan import AWS, HANDLER_WRITES, INDEX_WRITES, ROW_WRITES, STEADY_RATE

USD = AWS["usd"]
HOURS = 730

postgresql = 2 * USD["Aurora I/O"]  # gate and commit: 3 KB of log
capacity = 0.5 * USD["Aurora capacity unit hour"]
endpoints = 2 * 2 * USD["VPC endpoint hour"]  # SQS and Secrets Manager in two Availability Zones
database = HOURS * (capacity + endpoints)

print("events a month   DynamoDB   your Aurora   a new Aurora Serverless")
for events in (1_000_000, 10_000_000, 100_000_000):
    indexed = events < STEADY_RATE * HOURS * 3600
    dynamodb = (ROW_WRITES + INDEX_WRITES * indexed + HANDLER_WRITES) * USD["DynamoDB write"]
    yours = events * postgresql
    print(f"{events:<14,}{events * dynamodb:>11.2f}{yours:>14.2f}{database + yours:>26.2f}")

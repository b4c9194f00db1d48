"""DynamoDB: a handler's transaction, and the inbox. Start with `transaction.Transaction`, or with `inbox`."""

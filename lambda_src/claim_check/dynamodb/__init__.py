"""DynamoDB: a handler's transaction, and the inbox. Start with `transaction` and `unit_of_work`, or with `inbox`."""

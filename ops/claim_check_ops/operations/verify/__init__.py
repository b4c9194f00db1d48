"""``claim-check verify``, which sends test events through a deployed stack and checks their outcomes.

Consumers and ingests process a test event as usual, except that they don't call the handler. See `TEST_PREFIX` and
`VERIFICATION` for how they recognize a test event.
"""

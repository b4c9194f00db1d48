"""The operations' default limits. They're here so that ``--help`` can show them without importing the operations."""

from typing import Final

DEFAULT_SAMPLE: Final = 1000
"""How many dead letters to read for a list."""

DEFAULT_RATE: Final = 10.0
"""How many messages a redrive or a rerun sends per second."""

DEFAULT_CANARY_MINUTES: Final = 2
"""How long a redrive waits for its first message to complete."""

DEFAULT_MAX_FAILURES: Final = 5
"""How many redriven messages may fail again."""

DEFAULT_SETTLE_SECONDS: Final = 30
"""How long a redrive waits for the outcome of its last messages."""

MAX_LOOKUP_ROWS: Final = 10_000
"""How many inbox rows to read to look up an event, or to list the unfinished ones."""

MAX_SEARCH_ROWS: Final = 200_000
"""How many rows ``find`` reads from each table, and how many keys from each file location."""

"""See `file_rows`."""

from claim_check.drops.file_rows import History, history_of

__all__ = ["History", "history_of"]

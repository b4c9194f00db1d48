"""`tx.load`. A handler that does not call it imports nothing from this package."""

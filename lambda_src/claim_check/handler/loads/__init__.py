"""Implements `tx.load`. Start at `loads`. A handler that has no load never imports this package."""

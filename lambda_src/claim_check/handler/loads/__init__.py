"""Implements `tx.load`. This package is imported only when a handler calls it."""

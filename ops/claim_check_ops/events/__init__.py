"""Reads what's stored about events: their inbox rows, their dead letters, and where they came from."""

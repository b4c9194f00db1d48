"""Finds what's deployed, and reads its settings. Start at `catalog`."""

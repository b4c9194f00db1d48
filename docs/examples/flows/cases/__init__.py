"""Handles cases, each of which has several files and a deadline."""

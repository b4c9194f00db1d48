"""Keeps a search index of orders."""

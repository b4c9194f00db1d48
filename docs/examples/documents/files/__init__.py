"""Handlers for PDFs, photos, and files of orders."""

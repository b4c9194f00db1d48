"""Deletes the stored data of a tenant, or of individual events."""

"""Deletes what deployments have stored of a tenant, or of single events."""

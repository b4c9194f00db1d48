"""Adapters for AWS's services and for Powertools. `session` creates the clients, and `wiring` assembles everything."""

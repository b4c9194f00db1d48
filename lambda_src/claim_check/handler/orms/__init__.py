"""Keeps a handler from writing outside its transaction, on a connection of Django or SQLAlchemy."""

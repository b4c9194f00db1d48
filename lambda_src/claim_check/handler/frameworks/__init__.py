"""Rejects the writes that an ORM or a well-known decorator would lose or repeat."""

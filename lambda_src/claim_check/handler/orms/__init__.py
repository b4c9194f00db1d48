"""Keeps a handler from writing outside its transaction, on a connection of Django or SQLAlchemy.

Start at `outside_writes`, which has the rule. The other modules connect it to each ORM. Sessions that do use the
handler's transaction are watched by `claim_check.sql.sqlalchemy_sessions`.
"""

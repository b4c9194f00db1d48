"""Keeps a handler from writing outside its transaction, on a connection of Django or SQLAlchemy.

Start at `outside_writes`, which has the rule. The other modules connect it to each ORM. Sessions that do use the
handler's transaction are watched by `claim_check.sql.sqlalchemy_sessions`.

Django can't join the handler's transaction. It opens its own connection, so the library would have to exchange that.
Packages that track the connection, such as cachalot and django-tenants, would then give wrong results without an error.
"""

"""The PostgreSQL schema, as numbered SQL migrations.

A new migration may only add tables, indexes, and columns that are nullable or have a default, because the previous
release keeps using the tables during a deployment. Each file must be idempotent, and must run inside a transaction.

To add an index to an existing table, put it in a ``DO`` block in a separate file, as in ``0002.sql``. Before applying
that file, `migrate` builds the index without blocking writes. Aurora DSQL skips such a block, and runs the comments
that start with ``Aurora DSQL:`` instead.
"""

import math
import re
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, nullcontext
from importlib import resources
from typing import Final

import claim_check.sql.driver  # noqa: F401 - explains a missing psycopg

import psycopg

from claim_check.errors import InvalidSetting, ReadRefused
from claim_check.runtime import LONGEST_CALL_SECONDS, Retry, Runtime
from claim_check.sql import indexes
from claim_check.sql.database import Connection, Database
from claim_check.sql.failures import failure

_ONE_AT_A_TIME: Final = b"SELECT pg_advisory_xact_lock(hashtext('claim_check.migration'))"
_VERSION: Final = b"SELECT max(version) FROM claim_check.migration"
_AS_ORIGINAL_USER: Final = b"""
SELECT set_config('role', rolname, true) FROM pg_roles
WHERE rolname || '_clone' = current_user AND pg_has_role(oid, 'MEMBER')
  AND has_database_privilege(oid, current_database(), 'CREATE')
  AND NOT EXISTS (SELECT FROM pg_tables WHERE schemaname = 'claim_check' AND tableowner = current_user)
"""
"""Makes ``app_clone`` create tables as ``app``, unless it already owns the tables.

With alternating-user rotation, Secrets Manager switches between the two users. The clone inherits from the original,
but not the other way around.
"""

_INDEX: Final = re.compile(r"^CREATE INDEX (.*?)( WHERE .*)?$", re.DOTALL)
_BLOCK: Final = re.compile(r"^DO \$\$.*?\$\$;", re.DOTALL | re.MULTILINE)
_INDEX_IN_BLOCK: Final = re.compile(r"CREATE INDEX IF NOT EXISTS (\w+) (ON .*?);", re.DOTALL)


def migrations(*, dsql: bool = False) -> Mapping[int, Sequence[str]]:
    """Return each version's SQL, as strings to run in order. A version's last statement records its number."""
    files = {file.name: file for file in resources.files(__name__).iterdir() if file.name.endswith(".sql")}
    texts = {int(name.removesuffix(".sql")): files[name].read_text(encoding="utf-8") for name in sorted(files)}
    return {version: list(_for_dsql(text)) if dsql else [text] for version, text in texts.items()}


def migrate(database: Database, *, seconds: float = math.inf) -> int:
    """Apply any pending migrations, and return the schema version.

    It's safe to run in several processes at once. Each version is applied atomically, except in Aurora DSQL, where the
    next call finishes a partly applied version. Indexes are built without blocking writes. An index build waits for the
    database's open transactions, and is abandoned after ``seconds``.

    Raises:
        Unavailable: The server didn't respond, or an index wasn't built in time.
        ReadRefused: The server rejected a statement, such as for a missing permission.
        InvalidSetting: The database has no tables yet, and its encoding can't represent every character.
    """
    versions = migrations(dsql=database.dsql)
    ends = time.monotonic() + seconds
    try:
        with database.connection() as connection:
            if _version(connection) == 0:
                _check_encoding(connection)
                _apply(connection, versions, dsql=database.dsql)  # all at once: new tables have no writers
            for version, texts in versions.items():
                if added := _added_indexes(texts):
                    indexes.build(connection, added, seconds=ends - time.monotonic())
                _apply(connection, {version: texts}, dsql=database.dsql)
            return _version(connection)
    except psycopg.Error as error:
        raise failure(error, ReadRefused) from None


def is_pending(database: Database) -> bool:
    """Return whether a migration is pending or, if the user may not read the schema version, an index is missing."""
    versions = migrations(dsql=database.dsql)
    added = [name for texts in versions.values() for name in _added_indexes(texts)]
    if added and database.execute(indexes.MISSING, [added], refused=ReadRefused):
        return True
    try:
        with database.connection() as connection:
            return _version(connection) < max(versions)
    except psycopg.errors.InsufficientPrivilege:
        return False
    except psycopg.Error as error:
        raise failure(error, ReadRefused) from None


def migrate_when_available(database: Database, runtime: Runtime, *, seconds: float) -> int:
    """Retry `migrate` until the server responds. A new or paused server can take a while to start.

    The last attempt starts early enough to report its error within ``seconds``. The connections are closed afterward.
    """
    budget = max(1, seconds - LONGEST_CALL_SECONDS)
    ends = runtime.monotonic() + budget
    retry = Retry(base=1, attempts=sys.maxsize, budget=budget)
    with closing(database):
        return retry.call(lambda: migrate(database, seconds=ends - runtime.monotonic()), runtime)


def _apply(connection: Connection, versions: Mapping[int, Sequence[str]], *, dsql: bool) -> None:
    """Apply the versions that the database lacks, in one transaction unless it's Aurora DSQL."""
    with nullcontext() if dsql else connection.transaction():
        if not dsql:
            connection.execute(_ONE_AT_A_TIME)
        for version, texts in versions.items():
            if _version(connection) < version:
                if not dsql:
                    connection.execute(_AS_ORIGINAL_USER)
                for text in texts:
                    connection.execute(text.encode())


def _added_indexes(texts: Sequence[str]) -> dict[str, str]:
    return dict(_INDEX_IN_BLOCK.findall("".join(_BLOCK.findall("\n".join(texts)))))


def _check_encoding(connection: Connection) -> None:
    """Require an encoding that can store any ID or error message. ``SQL_ASCII`` works, as it stores bytes unchanged."""
    fixes = {
        "server_encoding": "create a database with ENCODING 'UTF8' TEMPLATE template0",
        "client_encoding": "remove this setting from the database, the user, or the URL",
    }
    for name, fix in fixes.items():
        encoding = connection.info.parameter_status(name)
        if encoding not in {None, "UTF8", "SQL_ASCII"}:
            raise InvalidSetting(f"database: {name} = {encoding}: must be UTF8. Fix: {fix}")


def _version(connection: Connection) -> int:
    try:
        with connection.transaction():
            ((version,),) = connection.execute(_VERSION)
            return int(version or 0)
    except psycopg.errors.UndefinedTable:
        return 0


def _for_dsql(text: str) -> Iterator[str]:
    """Split a migration into single statements, because Aurora DSQL allows one schema change per transaction.

    ``DO`` blocks are dropped, and partial indexes become full ones.
    """
    text = _BLOCK.sub("", text).replace("-- Aurora DSQL: ", "")
    for statement in re.sub(r"--.*", "", text).split(";"):
        if statement.strip():
            yield _INDEX.sub(r"CREATE INDEX ASYNC \1", statement.strip()) + ";"

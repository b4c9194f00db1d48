"""A PostgreSQL test database, which holds a run's inbox, or an `InMemoryOutbox`'s rows."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime

from claim_check.messages.envelope import Envelope
from claim_check.messages.envelope_codec import decode
from claim_check.sql import Connection, PostgresInbox
from claim_check.sql.database import OwnDatabase
from claim_check.sql.migrations import migrate

_BODIES = b"SELECT body FROM claim_check.outbox WHERE starts_with(key, %s) ORDER BY staged_at, key"
_DELAYED = (
    b"SELECT body, due_at FROM claim_check.outbox WHERE starts_with(key, %s) AND state = 'SCHEDULED' "
    b"ORDER BY staged_at, key"
)


def connect(url: str) -> Connection:
    """Connect to a test database. The URL can be in SQLAlchemy's form, with a driver name."""
    return Connection.connect(re.sub(r"^(postgres(ql)?)\+\w+:", r"\1:", url), autocommit=True)


class DatabaseOfTest(OwnDatabase):
    """A test database that pools its connections only while events are delivered.

    An open connection would stop a test framework from dropping the database.
    """

    def __init__(self, url: str) -> None:
        """Connect to the database and create the library's tables."""
        super().__init__(lambda: connect(url))
        self._is_pooling = False
        migrate(self)

    @contextmanager
    def inbox(self) -> Iterator[PostgresInbox]:
        """Yield an inbox in this database, and keep the connections open until the block ends."""
        self._is_pooling = True
        try:
            yield PostgresInbox(self)
        finally:
            self._is_pooling = False
            self.close()

    def give_back(self, connection: Connection) -> None:
        if self._is_pooling:
            super().give_back(connection)
        else:
            connection.close()

    def staged(self, key_prefix: str) -> list[Envelope]:
        """Return the committed envelopes of one outbox, which is identified by the ``key_prefix`` of its rows."""
        return [decode(body) for (body,) in self.execute(_BODIES, [key_prefix])]

    def delayed(self, key_prefix: str) -> list[tuple[str, datetime]]:
        """Return the body and the due time of each delayed event of one outbox."""
        return [(body, due.astimezone(UTC)) for body, due in self.execute(_DELAYED, [key_prefix])]

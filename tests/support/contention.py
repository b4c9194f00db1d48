"""Consumer processes whose messages add to the same rows of PostgreSQL."""

import itertools
import threading
from collections import Counter
from contextlib import closing, contextmanager
from random import Random

import psycopg

from claim_check.sql import Database, PostgresInbox
from tests.support.harness import Fakes
from tests.support.sql_loads import url_with_empty_table

_ADD = "INSERT INTO stock VALUES (%s, 1) ON CONFLICT (article) DO UPDATE SET pieces = stock.pieces + 1"
_processes = itertools.count(1)


def url_with_empty_stock(database):
    database.execute(b"DROP TABLE IF EXISTS stock")
    database.execute(b"CREATE TABLE stock (article int PRIMARY KEY, pieces int)")
    database.execute(b"TRUNCATE claim_check.inbox")
    return url_with_empty_table(database)


def stock(database):
    return dict(database.execute(b"SELECT article, pieces FROM stock"))


def add(tx, *articles):
    for article in articles:
        tx.connection.execute(_ADD, [article])


def lose_a_deadlock(tx):
    tx.connection.execute("DO $$ BEGIN RAISE deadlock_detected; END $$")


def turn_locks(database):
    """The server processes that hold the lock of a turn."""
    return [pid for (pid,) in database.execute(b"SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND granted")]


class Process(Fakes):
    """A process with its own queue, whose handler also gets the message's number and how often it has been called.

    Attributes:
        handled: The number of calls for each message.
        connections: Every connection that the process has opened.
    """

    def start(self, url, handler, **settings):
        self.handled = Counter()
        self.connections = []
        self.number = next(_processes)
        self._tokens = itertools.count(self.number * 10**6)
        counting = threading.Lock()

        def connect():
            self.connections.append(psycopg.connect(url, autocommit=True))
            return self.connections[-1]

        def handle(message, tx):
            number = int(message.message_id.partition("-")[2])
            with counting:
                self.handled[number] += 1
                call = self.handled[number]
            handler(message, tx, number, call)

        self.database = Database(connect)
        jitter = Random(self.number).random
        self.function = self.consumer(
            handle, concurrency=10, table=PostgresInbox(self.database), random=jitter, **settings
        )

    def send_numbers(self, numbers, *, group=lambda _: None, content=b"a file"):
        for number in numbers:
            self.send(self.envelope(content, identity=f"{self.number}-{number}"), group=group(number))

    def invoke(self, **options):
        """Return the number of messages that failed."""
        return len(self.deliver(self.function, **options))


@contextmanager
def running(url, handler, *, fifo=False, **settings):
    process = Process(fifo=fifo)
    process.start(url, handler, **settings)
    with closing(process.database):
        yield process

"""A partly loaded file in the dead-letter queue, and the operator who replaces it."""

from collections import Counter
from dataclasses import dataclass, replace

from claim_check import PermanentError, Table
from claim_check_ops.operations.dlq.replacement import Replacement
from tests.support.dlq_world import DlqWorld
from tests.support.drop_world import DropWorld

ROWS = Table("rows", partition_key="id")
COUNT = 9
BAD = 6
"""The first file fails at this row, so five are committed."""


class Negative(PermanentError):
    code = "Negative"


@dataclass
class Row:
    id: int
    amount: int


def csv_file(count=COUNT, *, header="id,amount", **amounts):
    """Build a file whose rows are numbered from 1. Amounts are 1, unless overridden as in ``row6=-1``."""
    lines = [f"{number},{amounts.get(f'row{number}', 1)}" for number in range(1, count + 1)]
    return "\n".join([header, *lines]).encode()


BROKEN = csv_file(row6=-1)
CORRECTED = csv_file()


def save(rows, tx):
    for row in rows:
        if row.amount < 0:
            raise Negative
        tx.put(ROWS, {"id": row.id, "amount": row.amount})


def load(message, tx):
    """Load the rows, and then write one more with the ID 0."""
    count = tx.load(message.rows(Row, max_rejects=1), save, 4)
    tx.put(ROWS, {"id": 0, "amount": count})


class ReplacementWorld(DropWorld, DlqWorld):
    """A pipeline whose consumer runs whenever the CLI waits. Both use the settings in ``options``."""

    def __init__(self, folder, handler=load, *, fifo=False, **options):
        """The operator's files are written to ``folder``."""
        DlqWorld.__init__(self, fifo=fifo)
        self.folder = folder
        self.handler = handler
        self.options = {"load_from": (), **options}
        self.busy.meanwhile = self.work

    def dlq(self, **options):
        dlq = super().dlq(**options)
        return replace(dlq, settings=replace(dlq.settings, **self.options))

    def work(self):
        self.settle(lambda: self.consumer(self.handler, **self.options))

    def fail(self, content=BROKEN, **options):
        """Publish a file, which is dead-lettered."""
        sent = self.send(self.envelope(content, identity="file", content_type="text/csv"), **options)
        self.work()
        assert self.dead_ids()
        return sent

    def file(self, content, name="new.csv"):
        path = self.folder / name
        path.write_bytes(content)
        return path

    def replacement(self, content, name="new.csv", **options):
        """Check a replacement for all dead letters."""
        dlq = self.dlq()
        return Replacement.of(dlq, dlq.sample().messages, self.file(content, name), **options)

    def replace(self, content, name="new.csv", *, settle_seconds=5, **options):
        with self.replacement(content, name, **options) as replacement:
            return replacement.run(settle_seconds=settle_seconds)

    def written(self):
        """How often each ID was written."""
        return Counter(item["id"] for item in self.table.items(ROWS.name))

    def assert_loaded(self, count=COUNT):
        """Each row was written once, and so was the one after the load."""
        assert self.written() == dict.fromkeys(range(count + 1), 1)
        assert self.table.items(ROWS.name)[-1] == {"id": 0, "amount": count}

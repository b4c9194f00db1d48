"""What the ``tx`` of every store has in common. The library's side of it is in `unit_of_work`."""

from collections.abc import Callable, Iterable
from typing import Self

from claim_check.handler.decorated_writes import check_write
from claim_check.handler.unit_of_work import UnitOfWork
lazy from claim_check.handler.loads.loads import Loads


class BaseTransaction:
    """The base class of each store's ``Transaction``."""

    _unit: UnitOfWork

    def load[Item](
        self, items: Iterable[Item], apply: Callable[[list[Item], Self], object], size: int | None = None
    ) -> int:
        """Write any number of items in batches, committing each item exactly once.

        ::

            def save(orders: list[Order], tx: Transaction) -> None:
                for order in orders:  # with PostgreSQL, write through tx.connection
                    tx.put(ORDERS, {"pk": f"{message.tenant_id}#{order.id}", "amount": order.amount})


            count = tx.load(message.rows(Order), save)

        Each call to ``apply`` gets its own transaction, which is committed together with the load's position when
        ``apply`` returns. After an interruption, your handler runs again and the load resumes after the last committed
        item. A batch that fails, is too large, or writes the same key twice is split and retried, so ``apply`` may see
        an item more than once. So is a batch whose loop ends early, or in which a caught error may have undone several
        items. ``apply`` must therefore not remember what it has written, or keep a total in a variable.

        Several loads in one handler share a position, so run them one after another, never nested or in parallel.

        Before a load resumes, it checks the items against a digest of the committed ones. With ``rows()``, the digest
        covers the file's cells, so you can change the model during a load as long as it accepts the same rows. You can
        also change the `FileFormat`, as long as the committed rows keep their values and column names.

        With PostgreSQL, a query before the load or in the iterator holds a second connection while the load runs. Fetch
        its results in full, because a server-side cursor or ``stream()`` can't stay open.

        Args:
            items: Strings, numbers, bytes, dates, UUIDs, enums, dataclasses, or pydantic models, or lists, tuples,
                sets, and dicts of these. Every attempt must produce the same items in the same order.
            apply: Your function ``apply(batch, tx)``, which writes a list of items to the transaction it's given.
            size: The maximum number of items in a batch. By default, batches start with one item and grow until they
                fill a transaction or take about a second. It's safe to change this while loads are unfinished.

        Returns:
            The total number of items committed, including those from earlier attempts.

        Raises:
            InvalidSetting: The handler wrote or locked something before the load, or the items differ from an earlier
                attempt's.
            CommitFailed: ``apply`` writes less when it's called again with the same batch.
            Exception: Whatever ``apply`` raises for a batch of one item. The attempt fails even if you catch it,
                although you can raise an error of your own instead.
        """
        loads = Loads.of(self._unit)
        check_write(self._unit, loads.items, commits_itself=True)
        return loads.run(items, apply, size)

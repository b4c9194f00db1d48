"""A partial load continues with other bytes only if its committed items evidently mean the same."""

import csv
from collections import Counter, namedtuple
from dataclasses import dataclass
from datetime import date
from decimal import Decimal

import pytest

from claim_check.handler.loads.items import carries_data
from tests.support.drop_world import LOCATIONS, notification
from tests.support.replacements import BROKEN, CORRECTED, ROWS, Negative, ReplacementWorld, Row, csv_file, save

Point = namedtuple("Point", "x y")  # noqa: PYI024 - as pandas and database drivers create them
RECORDS = [{"a": 1}, Row(1, 1), Point(1, 2), ["a", "1"], [], ("ann", [Row(1, 1)]), (1, {"a": 1}), ("a", [Decimal(1)])]
REFERENCES = [0, "ann", b"key", range(3), (0, 100), ("ann", "2026"), [0, 1], ("ann", [0, 1]), ("ann", []), [("a", "b")]]


@pytest.mark.parametrize("item", RECORDS + REFERENCES, ids=repr)
def test_records_are_recognized_as_data_while_ids_and_offsets_are_not(item):
    assert carries_data(item) == any(item is record for record in RECORDS)


def by_offset(message, tx, save=save):
    rows = list(message.rows(Row))
    tx.load(range(len(rows)), lambda offsets, tx: save([rows[offset] for offset in offsets], tx))


def by_key(message, tx, save=save):
    rows = {row.id: row for row in message.rows(Row)}
    tx.load(rows, lambda keys, tx: save([rows[key] for key in keys], tx))


def forgiving(rows, tx):
    save([Row(row.id, abs(row.amount)) for row in rows], tx)


@pytest.mark.parametrize("is_dropped", [False, True], ids=["published", "dropped"])
@pytest.mark.parametrize("handler", [by_offset, by_key])
def test_a_load_resumes_only_with_the_same_file_when_its_items_are_just_row_numbers_or_ids(
    tmp_path, handler, is_dropped
):
    world = ReplacementWorld(tmp_path, handler, load_from=LOCATIONS)
    if is_dropped:
        world.send_body(notification(world.drop("acme/orders.csv", BROKEN)))
        world.work()
    else:
        world.fail()
    error = world.replace(csv_file(row2=7)).error
    assert error.startswith("InvalidPayload: the file has changed")
    assert error.endswith("the exact file that these items came from")
    assert world.written() == dict.fromkeys(range(1, 6), 1)

    world.handler = lambda message, tx: handler(message, tx, forgiving)
    assert world.replace(BROKEN).outcome == "completed"
    assert world.written() == dict.fromkeys(range(1, 10), 1)


def test_a_load_over_bare_ids_cannot_resume_with_a_replacement_file(tmp_path):
    def two_loads(message, tx):
        by_key(message, tx, forgiving)
        tx.load(message.rows(Row), save)

    world = ReplacementWorld(tmp_path, two_loads)
    world.fail()
    assert "offsets or keys" in world.replace(CORRECTED).error


@pytest.mark.parametrize(
    "items",
    [lambda message: message.open(), lambda message: message.open_text(), lambda m: csv.reader(m.open_text())],
    ids=["binary lines", "lines", "cells"],
)
def test_loading_raw_lines_or_csv_rows_can_resume_with_a_corrected_file(tmp_path, items):
    def reject_negative(batch, _tx):
        if "-" in str(batch):
            raise Negative

    world = ReplacementWorld(tmp_path, lambda message, tx: tx.load(items(message), reject_negative))
    assert world.row(world.fail()).position.items == 6
    assert world.replace(CORRECTED).outcome == "completed"


@dataclass
class Sale:
    """Its day and its amount can be ambiguous."""

    day: date
    amount: Decimal


def load_sales(message, tx, model=Sale):
    def save_sales(sales, tx):
        for sale in sales:
            if str(sale.amount) == "-1":
                raise Negative
            tx.put(ROWS, {"id": f"{sale.day} {sale.amount}"})

    tx.load(message.rows(model), save_sales, 1)


def sales(*lines):
    return "\n".join(["day;amount", *lines]).encode()


@pytest.mark.parametrize(
    "first,bad,other,same",
    [
        ("01/02/2026;1", "13/01/2026;-1", ["01/13/2026;1"], ["13/01/2026;1"]),
        ("2026-01-02;1.250", "2026-01-03;-1\n2026-01-03;2,5", ["2026-01-03;2.5"] * 2, ["2026-01-03;2,5"]),
    ],
    ids=["dates", "numbers"],
)
def test_a_corrected_file_is_rejected_if_it_changes_how_already_loaded_dates_or_numbers_are_parsed(
    tmp_path, first, bad, other, same
):
    world = ReplacementWorld(tmp_path, load_sales)
    world.fail(sales(first, bad))
    committed = world.written()
    assert "would be read differently" in world.replace(sales(first, *other)).error
    assert world.written() == committed
    assert world.replace(sales(first, *same)).outcome == "completed"


def test_the_date_format_may_change_if_committed_cells_parse_the_same(tmp_path):
    world = ReplacementWorld(tmp_path, load_sales)
    world.fail(sales("02/02/2026;1", "13/01/2026;-1", "01/03/2026;1"))
    assert world.replace(sales("02/02/2026;1", "01/13/2026;1", "01/03/2026;1")).outcome == "completed"
    assert world.written() == Counter(["2026-02-02 1", "2026-01-13 1", "2026-01-03 1"])


def test_the_row_model_may_change_if_the_file_is_unchanged(tmp_path):
    @dataclass
    class Text:
        day: str
        amount: float

    content = sales("01/02/2026;1", "13/01/2026;-1")
    world = ReplacementWorld(tmp_path, load_sales)
    world.fail(content)
    world.handler = lambda message, tx: load_sales(message, tx, Text)
    assert world.replace(content).outcome == "completed"

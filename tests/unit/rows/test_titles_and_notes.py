"""A report with a title or notes gives its rows, or an error that names the cause. No row is lost on the way."""

import csv
import io
from dataclasses import dataclass
from datetime import date
from decimal import Decimal

import pytest

from claim_check import FileFormat, InvalidPayload
from tests.support.replacements import ROWS, Negative, ReplacementWorld
from tests.support.rows import error_of, opened, read, read_with_rejects
from tests.unit.rows.test_guesses import formats_in


@dataclass
class Stock:
    item: str
    units: int | None


def padded(text):
    """Save a file as a spreadsheet does: every row has the same width, and quotes are valid."""
    rows = [line.split(",") for line in text.splitlines()]
    file = io.StringIO()
    csv.writer(file).writerows(row + [""] * (max(map(len, rows)) - len(row)) for row in rows)
    return file.getvalue().encode("utf-8-sig")


SAVED = {
    "as typed": str,
    "Windows": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "spreadsheet": padded,
    "European spreadsheet": lambda text: padded(text).replace(b",", b";"),
}


@pytest.fixture(params=SAVED)
def save(request):
    return SAVED[request.param]


TEA = [Stock("tea", 2)]
LONG_TITLE = "".join(f"# note {number}\n" for number in range(25))
STATEMENT = "Statement\nAccount:,Main\nNumber:,12345\nBalance:,10.50\n\n"


@pytest.mark.parametrize(
    "content, model, rows",
    [
        ("Stock report\n\nitem,units\n", Stock, []),
        ("Exported,2026-01-31\nitem,units\ntea,2\n", Stock, TEA),
        (LONG_TITLE + "item,units\ntea,2\n", Stock, TEA),
        (LONG_TITLE + "item,units\ntea,2\n", None, [{"item": "tea", "units": "2"}]),
        ('"North" shop\n\nitem,units\ntea,2\n', Stock, TEA),
        ('"North" shop\n\nitem,units\ntea,2\n', None, [{"item": "tea", "units": "2"}]),
        ("Contacts\nname,city,team\nAnn,Oslo,red\n", None, [{"name": "Ann", "city": "Oslo", "team": "red"}]),
        ("Sales\nitem,q1,q2\ntea,1,2\n", None, [{"item": "tea", "q1": "1", "q2": "2"}]),
        ("Sales\nitem,q1\ntea,1\n", None, [{"item": "tea", "q1": "1"}]),
        (STATEMENT + "day,text,amount\nmon,rent,1.50\n", None, [{"day": "mon", "text": "rent", "amount": "1.50"}]),
    ],
)
def test_a_title_is_skipped_with_a_warning_that_shows_the_format(content, model, rows, save, caplog):
    assert read(save(content), model) == rows
    [stated] = formats_in(caplog.text)
    assert read(save(content), model, format=stated) == rows


@pytest.mark.parametrize("separator", ";\t|")
@pytest.mark.parametrize("title", ["Stock report\n\n", "Prices in EUR, net\nShop 4, Oslo\nJanuary, week 2\n\n"])
@pytest.mark.parametrize("rows", [0, 1])
def test_a_models_fields_settle_the_separator(title, separator, rows):
    assert read(title + ("item,units\n" + "tea,2\n" * rows).replace(",", separator), Stock) == TEA * rows


@pytest.mark.parametrize(
    "content, rows",
    [
        ("Stock report\n\nsku\nA-1\nA-2\n", [{"sku": "A-1"}, {"sku": "A-2"}]),
        ("Stock report\nJanuary\n\nsku\nA-1\n", [{"sku": "A-1"}]),
        ("North depot\nOpen orders\n\ncustomer\nAnn\nBo\n", [{"customer": "Ann"}, {"customer": "Bo"}]),
        ("Orders\nJanuary\n\ncustomer\nAnn\n", [{"customer": "Ann"}]),
        ("North depot\nOpen orders\n\nFull name\nAnn Lee\n", [{"full_name": "Ann Lee"}]),
        ("Orders\nNorth depot\nJanuary\n\nCustomer name\nAnn\n", [{"customer_name": "Ann"}]),
        ("Shop,North\nExported,2026-01-31\n\nitem,units\ntea,2\n", [{"item": "tea", "units": "2"}]),
        ("Shop,North\nExported,2026-01-31\n\nname,city\nAnn,Oslo\n", [{"name": "Ann", "city": "Oslo"}]),
        ("Shop:,North\nBy:,Bo\n\nname,city\nAnn,Oslo\n", [{"name": "Ann", "city": "Oslo"}]),
    ],
)
def test_a_title_as_wide_as_its_table_is_not_taken_for_the_header(content, rows, save):
    _, as_title = formats_in(error_of(save(content)))
    assert read(save(content), format=as_title) == rows


def test_comments_above_one_column_are_not_taken_for_its_header(save):
    content = save("# Exported: 2026-01-31\n# Source: the till\ncustomer\nAnn\n")
    assert "title_rows=2) if it is the second, and add the text" in error_of(content)
    assert read(content, format=FileFormat(title_rows=2, title_label="#")) == [{"customer": "Ann"}]


@pytest.mark.parametrize("title", ["Stock report\n", "North depot\nNo sales today\n"])
@pytest.mark.parametrize("header", ["item;units", "item\tunits", "item"])
def test_the_header_of_an_empty_report_is_not_taken_for_a_row(title, header):
    content = f"{title}\n{header}\n"
    _, as_title = formats_in(error_of(content))
    assert read(content, format=as_title) == []


@pytest.mark.parametrize("separator", ",;\t|")
@pytest.mark.parametrize("names", ["item,note,units", "Item,Unit price", '"item","units"', "region,2024,2025"])
@pytest.mark.parametrize(
    "title",
    [
        "North depot\nReturns in June\n\n",
        "Orders\nJanuary\n\n",
        "Orders\nJanuary\n",
        "open orders\nas of today\n",
        "Orders\n",
        "Orders\n\nJanuary\n",
        "Prices in EUR, net\nShop 4, Oslo\n\n",
        "Shop:,North\nDay:,Monday\n\n",
        "one\ntwo\nthree\nfour\nfive\n\n",
    ],
)
def test_an_empty_report_has_no_rows_whatever_its_title_says(title, names, separator):
    content = title.replace(":,", f":{separator}") + names.replace(",", separator) + "\r\n\r\n"
    try:
        rows = read(content)
    except InvalidPayload as error:
        rows = read(content, format=formats_in(str(error))[-1])
    assert rows == []


@pytest.mark.parametrize("title", ["North depot\nReturns in June\n", "Shop:,North\nDay:,Monday\n"])
@pytest.mark.parametrize("header", ["item,units", "item,note,units"])
def test_max_rejects_does_not_turn_the_title_of_an_empty_report_into_rows(title, header, save):
    assert "title_rows=2" in error_of(save(f"{title}{header}\n"), max_rejects=100)


@pytest.mark.parametrize("footer_rows", [None, 1])
def test_an_empty_report_can_say_that_it_has_no_rows(footer_rows):
    content = "North depot\nReturns in June\n\nitem\tnote\tunits\nNo rows found\n"
    assert "title_rows=3" in error_of(content, format=FileFormat(footer_rows=footer_rows))


@pytest.mark.parametrize(
    "content",
    [
        "Name\nAnn\n\nBo\n",
        "tags\nred\ngreen|blue\n",
        "Tags\nred\ngreen|blue\n",
        "Tags\nRed\nRed|Blue\n",
        "Email\nann.lee@example.com\nbo@example.com;cy@example.com\n",
        "Note\nLate\nCalled; no answer\n",
        "Email\nann@example.com\nbo@example.com;cy@example.com\n",
        "Codes\nA-1\nA-2;A-3\n",
        "Sizes\nS\n38;40\n",
        'Name\nAnn\n"Lee;Bo"\n',
        "Name, Tags\nAnn, green\nBo, red|blue\n",
    ],
)
def test_a_separator_in_the_last_value_does_not_make_a_short_list_an_empty_report(content):
    assert len(read(content)) == 2


@pytest.mark.parametrize("stated", [FileFormat(title_rows=0), FileFormat(separator=",")])
def test_a_format_says_that_what_looks_like_an_empty_report_is_a_list(stated):
    assert read("Tags\nred\n\ngreen|blue\n", format=stated) == [{"tags": "red"}, {"tags": "green|blue"}]


@pytest.mark.parametrize(
    "content",
    [
        "sku\nA-1\n\nA-2\nA-3\n",
        "name\nAnn\n\nBo\nCy\n",
        "full name\nAnn Lee\n\nBo Li\nCy Ray\n",
        "email address\nann@example.com\n\nbo@example.org\ncy@example.com\n",
        "full name\n\nAnn Lee\n\nBo Li\n\nCy Ray\n\n",
        "name\n\nAnn\n\nBo\n\nCy\n\n",
        "name,city\nAnn,Rome\n\nBo,Oslo\nCy,Bern\n",
        "item,units\ntea,2\n\njam,3\nmilk,\n",
        "item,units\ntea,2\n\njam,\nmilk,1\n",
        "item,units\n\ntea,2\n\njam,3\n\nmilk,\n\n",
        "id,units\n1,2\n2,3\n\n7,\n",
    ],
)
def test_empty_rows_among_the_data_lose_no_row(content, save):
    assert len(read(save(content))) == 3


@pytest.mark.parametrize(
    "content, model",
    [
        ("jam,3\nitem,units\ntea,2\n", Stock),
        ("jam,20260131\nitem,units\ntea,2\n", Stock),
        ("jam,3\n" * 25 + "\nitem,units\ntea,2\n", Stock),
        ("item,price\njam,3\nmilk,4\n\nitem;units\ntea;2\n", Stock),
        ('"jam" x,3\nitem,units\ntea,2\n', Stock),
        ('"item" x,units\ntea,2\n', None),
        ("address\nMain St, Rome, Italy\nHigh St, Oslo, Norway\n", None),
        ("name\nAnn\nBo\nCy\na,b,c\nd,e,f\n", None),
        (",,city\na,b,Rome\nc,d,Oslo\n", None),
        ("address\nMain St,Rome,Italy\nHigh St,Milan,Italy\n", None),
        ("Name:,Age\nAnn,1\nBo,2\n\nday,text,amount\nmon,rent,1.50\n", None),
        ("item,units\njam,3\nitem;units\ntea;2\nmilk;1\n", Stock),
        ("item,units\n" + "jam,3\n" * 30 + "item;units\n" + "tea;2\n" * 60, Stock),
    ],
)
def test_lines_that_may_be_data_are_not_skipped_as_a_title(content, model):
    assert "line" in error_of(content, model, max_rejects=0)


@pytest.mark.parametrize("model", [Stock, None])
@pytest.mark.parametrize("notes", ["Source: the till\n", "Source: the till\nUnaudited\n\nPage 1\n"])
def test_a_padded_note_is_a_reject_until_the_format_says_what_it_is(notes, model):
    content = padded("item,units\ntea,2\njam,3\n\n" + notes)
    count = len(notes.split("\n")) - notes.count("\n\n") - 1
    rows, rejects = read_with_rejects(content, model)
    assert (len(rows), len(rejects), rejects[0].line) == (2, count, 5)
    as_footer, as_data = formats_in(error_of(content, model, max_rejects=0))
    assert read(content, model, format=as_footer) == rows
    assert len(read(content, model, format=as_data)) == 2 + count


def test_a_last_row_that_fills_only_its_first_cell_is_data():
    assert read("item,units\ntea,2\njam,\n", Stock) == [*TEA, Stock("jam", None)]


@dataclass
class Sale:
    item: str
    day: date | None
    price: Decimal | None


def hashed_by_a_load(content, **options):
    with opened(content) as stream:
        return [(row, cells, how) for row, cells, _, how in stream.rows(Sale, 9, **options).__claim_check_sources__()]


@pytest.mark.parametrize("title", ["", LONG_TITLE, '"North" shop\n', "Prices, net\n" * 9 + "\n"])
@pytest.mark.parametrize("notes", ["", ";;\nAs of 02/13/2026, 1.5 times the plan;;\n"])
def test_a_title_or_note_changes_neither_ambiguous_values_nor_what_a_load_hashes(title, notes):
    table = "item;day;price\ntea;01/02/2026;1,250\njam;13/02/2026;2,5\n"
    assert hashed_by_a_load(title + table + notes) == [
        (
            Sale("tea", date(2026, 2, 1), Decimal("1.250")),
            "item\0day\0price\ntea\x0001/02/2026\x001,250",
            "2026-02-01 00:00:00;1.250;",
        ),
        (Sale("jam", date(2026, 2, 13), Decimal("2.5")), "jam\x0013/02/2026\x002,5", ""),
    ]


def test_a_note_that_was_read_as_a_row_leaves_the_earlier_rows_of_a_load_unchanged():
    content = "item;day;price\ntea;01/02/2026;1,250\njam;13/02/2026;2,5\n;;\nSource: the till;;\n"
    *rows, note = hashed_by_a_load(content, format=FileFormat(footer_rows=0))
    assert (hashed_by_a_load(content), note[0].item) == (rows, "Source: the till")


@pytest.mark.parametrize("stops_at, outcome", [("jam", "completed"), ("Page 1", "dead-lettered")])
def test_a_load_resumes_only_if_it_has_committed_no_note_as_a_row(tmp_path, stops_at, outcome):
    def loading(stated, stops_at=None):
        def save(rows, tx):
            if rows[0].item == stops_at:
                raise Negative
            tx.put(ROWS, {"id": rows[0].item})

        return lambda message, tx: tx.load(message.rows(Stock, max_rejects=2, format=stated), save, 1)

    content = b"item,units\ntea,2\njam,3\n,\nSource: the till,\nPage 1,\n"
    world = ReplacementWorld(tmp_path, loading(FileFormat(footer_rows=0), stops_at))  # as 0.21 read notes
    world.fail(content)
    world.handler = loading(None)
    assert world.replace(content).outcome == outcome
    assert (world.written()["tea"], world.written()["jam"]) == (1, 1)


def test_the_stated_footer_of_an_empty_report_is_not_taken_for_a_header():
    assert read("sku\n\nEnd of report\n", format=FileFormat(footer_rows=1, footer_label="End")) == []

"""A CSV file as spreadsheets save it gives the rows of a clean one, or an error with line and cause."""

import io

import pytest

from claim_check import InvalidPayload
from claim_check.limits import MIB
from claim_check_examples.csv_files import read_rows

ROWS = [["article", "price"], ["tea, green", "2,50"], ["milk; fresh", "1,20"]]


def rows_of(text):
    return list(read_rows(io.StringIO(text, newline="")))


@pytest.mark.parametrize(
    "text",
    [
        'article,price\n"tea, green","2,50"\nmilk; fresh,"1,20"\n',
        'article;price\r\ntea, green;2,50\r\n"milk; fresh";1,20',
        "article\tprice\rtea, green\t2,50\rmilk; fresh\t1,20\r",
        '\n;;\narticle;price;\n;;\ntea, green;2,50;\n \n"milk; fresh";1,20;\n;;\n\n',
        'article , price\n"tea, green", "2,50"\n milk; fresh , "1,20"\n',
    ],
    ids=["commas", "semicolons", "tabs", "empty rows and columns", "spaces"],
)
def test_each_form_gives_the_same_rows(text):
    assert [cells for _, cells in rows_of(text)] == ROWS


def test_a_comma_is_part_of_the_number_if_each_line_has_a_semicolon():
    assert rows_of("tea;2,50\nmilk;1,20\n") == [(1, ["tea", "2,50"]), (2, ["milk", "1,20"])]


def test_a_row_has_the_number_of_its_first_line():
    assert rows_of('\na,"two\nlines"\n\nb,c\n') == [(2, ["a", "two\nlines"]), (5, ["b", "c"])]


@pytest.mark.parametrize(
    "text, error",
    [
        ('a,b\n"secret,1\nc,2\n', "line 2: not valid CSV.*quote"),
        ('a,b\n"secret,1\n"c",2\n', "line 2: not valid CSV.*quote"),
        ("a,b\n" + "secret,1\n".encode("utf-16-le").decode(), "line 2: .*UTF-16"),
    ],
    ids=["open quote", "quote closed by the next row", "UTF-16 without a mark"],
)
def test_an_error_names_line_and_cause_but_no_value(text, error):
    with pytest.raises(InvalidPayload, match=error) as raised:
        rows_of(text)
    assert "secret" not in str(raised.value)


@pytest.mark.parametrize("piece", ["x", "a,", '"a\n"', '"a\n",'], ids=["field", "line", "quotes", "row"])
def test_a_row_that_never_ends_is_refused_before_it_is_read(piece):
    text = io.StringIO(piece * 4 * MIB, newline="")
    with pytest.raises(InvalidPayload, match="line 1: "):
        list(read_rows(text))
    assert text.tell() <= 2 * MIB

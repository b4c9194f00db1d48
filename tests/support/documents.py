"""Realistic documents that are too large to be kept in memory, and handlers that read them with common libraries."""

import io
import random
import zipfile
from functools import cache

import openpyxl
import pandas as pd
import pypdf
from PIL import Image

from claim_check.spec.limits import MIB


def noise(size):
    return random.Random(size).randbytes(size)


@cache
def sales_csv(rows):
    return ("article,cents\n" + "".join(f"article number {row:08d} in stock,{row}\n" for row in range(rows))).encode()


@cache
def archive():
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as made:
        made.writestr("first.txt", "tea")
        made.writestr("scan.bin", noise(2 * MIB))
        made.writestr("last.txt", "milk")
    return buffer.getvalue()


@cache
def workbook():
    buffer = io.BytesIO()
    made = openpyxl.Workbook()
    text = noise(2 * MIB).hex()
    for row in range(200):
        made.active.append([row, text[row * 20_000 : (row + 1) * 20_000]])
    made.save(buffer)
    return buffer.getvalue()


@cache
def parquet():
    text = noise(MIB).hex()
    notes = [text[row * 2000 : (row + 1) * 2000] for row in range(1000)]
    return pd.DataFrame({"quantity": range(1000), "note": notes}).to_parquet()


@cache
def pdf():
    buffer = io.BytesIO()
    made = pypdf.PdfWriter()
    for _ in range(3):
        made.add_blank_page(100, 100)
    made.add_attachment("scan.bin", noise(2 * MIB))
    made.write(buffer)
    return buffer.getvalue()


@cache
def image():
    buffer = io.BytesIO()
    Image.frombytes("RGB", (1000, 700), noise(2_100_000)).save(buffer, "TIFF")
    return buffer.getvalue()


def _last_pixel(file):
    with Image.open(file) as opened:
        return opened.getpixel((999, 699))


FORMATS = {
    "zip": (archive, lambda file: zipfile.ZipFile(file).read("last.txt"), b"milk"),
    "openpyxl": (
        workbook,
        lambda file: sum(row[0] for row in openpyxl.load_workbook(file).active.iter_rows(values_only=True)),
        19_900,
    ),
    "read_excel": (workbook, lambda file: pd.read_excel(file, header=None)[0].sum(), 19_900),
    "read_parquet": (parquet, lambda file: pd.read_parquet(file)["quantity"].sum(), 499_500),
    "read_csv": (lambda: sales_csv(50_000), lambda file: pd.read_csv(file)["cents"].sum(), 1_249_975_000),
    "pypdf": (pdf, lambda file: len(pypdf.PdfReader(file).pages), 3),
    "Pillow": (image, _last_pixel, tuple(noise(2_100_000)[-3:])),
}
"""For each library: the file, what a handler does with it, and the right result."""


def damaged(content):
    """Return the content with one byte changed in the middle."""
    middle = len(content) // 2
    return content[:middle] + bytes([content[middle] ^ 1]) + content[middle + 1 :]

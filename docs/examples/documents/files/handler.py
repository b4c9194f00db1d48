"""Choose what to do with a file by its event type, and store the result."""

import os

import boto3

from claim_check import Message, Router, Transaction
from files.orders import excel_rows, json_rows, load_orders, parquet_rows
from files.pdf import pdf_text
from files.photo import thumbnail
from files.program import first_page

BUCKET = os.environ["RESULTS_BUCKET"]

s3 = boto3.client("s3")
router = Router()


def store(message: Message, name: str, content: bytes, content_type: str) -> None:
    key = f"{message.tenant_id}/{message.idempotency_key}/{name}"  # a retry overwrites the same object
    s3.put_object(Bucket=BUCKET, Key=key, Body=content, ContentType=content_type)


@router.on("Photo")
def store_thumbnail(message: Message) -> None:
    store(message, "thumbnail.jpg", thumbnail(message), "image/jpeg")


@router.on("Pdf")
def store_text(message: Message) -> None:
    store(message, "text.txt", pdf_text(message).encode(), "text/plain; charset=utf-8")


@router.on("Scan")
def store_first_page(message: Message) -> None:
    store(message, "page.png", first_page(message), "image/png")


@router.on("ExcelOrders")
def load_excel(message: Message, tx: Transaction) -> None:
    load_orders(message, tx, excel_rows)


@router.on("ParquetOrders")
def load_parquet(message: Message, tx: Transaction) -> None:
    load_orders(message, tx, parquet_rows)


@router.on("JsonOrders")
def load_json(message: Message, tx: Transaction) -> None:
    load_orders(message, tx, json_rows)

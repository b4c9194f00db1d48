"""Extract the text of a PDF.

Like PyMuPDF, PDFium can return wrong text or crash if two threads use it at once. A scanned PDF raises no error, but
has no text until you run OCR on it.
"""

import threading
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

import pypdfium2 as pdfium

from claim_check import InvalidPayload, Message

PDFIUM_LOCK = threading.Lock()  # PDFium isn't thread-safe, even with a separate document for each thread


def pdf_text(message: Message) -> str:
    with TemporaryDirectory() as folder:  # Lambda keeps other temporary files between invocations
        path = message.download(Path(folder, "input.pdf"))
        try:
            with PDFIUM_LOCK, pdfium.PdfDocument(path) as pdf:
                return "\n".join(page_text(page) for page in pdf)
        except pdfium.PdfiumError as error:
            raise InvalidPayload("the PDF is damaged or needs a password") from error


def page_text(page: pdfium.PdfPage) -> str:
    # Close both now, because the garbage collector could do it in a thread that doesn't hold the lock.
    with closing(page), closing(page.get_textpage()) as text:
        return str(text.get_text_bounded())

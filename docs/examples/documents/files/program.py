"""Render the first page of a PDF in a subprocess.

For a program that doesn't come in a wheel, such as LibreOffice, use a layer or a container image.
"""

import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from claim_check import InvalidPayload, Message

# ruff: noqa: S603 - no part of the command comes from the message
RENDER = [sys.executable, "-m", "pypdfium2_cli", "render", "--pages", "1", "--format", "png"]


def first_page(message: Message) -> bytes:
    with TemporaryDirectory() as folder:
        path = message.download(Path(folder, "input.pdf"))  # a subprocess can't read message.open()
        command = [*RENDER, str(path), "--output", folder]
        # The message's deadline doesn't stop a subprocess, so pass a timeout.
        result = subprocess.run(command, capture_output=True, check=False, timeout=message.remaining_seconds())
        if b"PdfiumError" in result.stderr:
            raise InvalidPayload("the PDF is damaged or needs a password")
        result.check_returncode()
        return next(Path(folder).glob("*.png")).read_bytes()

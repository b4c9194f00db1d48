"""The advice for a file at EOF publishes everything that was written to it."""

import gzip
import io
import tempfile

import pytest

from claim_check import InvalidEvent
from claim_check.testing import run


@pytest.mark.parametrize("open_file", [io.BytesIO, tempfile.TemporaryFile])
@pytest.mark.parametrize("is_gzipped", [False, True])
def test_every_row_arrives(open_file, is_gzipped):
    counts = []

    def count_rows(message, _tx):
        counts.append(len(message.rows()))

    with open_file() as file:
        binary = gzip.GzipFile(fileobj=file, mode="wb") if is_gzipped else file
        text = io.TextIOWrapper(binary, encoding="utf-8")
        text.writelines(["item,count\n", *(f"tea,{number}\n" for number in range(3000))])
        with pytest.raises(InvalidEvent, match="first flush any text wrapper and close any gzip"):
            run(count_rows, file)
        text.flush()
        if is_gzipped:
            binary.close()
        file.seek(0)
        run(count_rows, file)
    assert counts == [3000]

"""A block under ``<!-- excerpt: PATH -->`` shows some lines of a tested file, which the page links."""

from __future__ import annotations

import os
import re

import pytest

from tests.support.pages import ROOT, pages, prose

_EXCERPT = re.compile(r"<!-- excerpt: (\S+) -->\n```\w*\n(.*?)^```$", re.DOTALL | re.MULTILINE)
EXCERPTS = [
    pytest.param(page, ROOT / path, lines, id=f"{page.name}:{path}")
    for page in pages()
    for path, lines in _EXCERPT.findall(page.read_text(encoding="utf-8"))
]


@pytest.mark.parametrize("page, path, lines", EXCERPTS)
def test_an_excerpt_is_part_of_a_file_that_the_page_links(page, path, lines):
    assert f"\n{lines}" in path.read_text(encoding="utf-8"), "Fix: copy the lines from the file again"
    assert f"]({os.path.relpath(path, page.parent)})" in prose(page)

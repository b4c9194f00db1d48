"""Finds the different words of a text of any length."""

from __future__ import annotations

import re
import unicodedata
from typing import Final, TextIO

from claim_check import InvalidPayload

CHUNK_CHARACTERS: Final = 64 * 1024
MIN_WORD_CHARACTERS: Final = 3

MAX_CHARACTERS: Final = 800_000
"""Of all different words, with a space after each. A transaction holds 4 MB, and a character has up to four bytes."""

_MARKS: Final = "".join(mark for mark in map(chr, range(0x10000)) if unicodedata.category(mark).startswith("M"))
r"""Accents and vowel signs, which are parts of words although ``\w`` does not match them."""

_BETWEEN_WORDS: Final = re.compile(rf"[^\w{_MARKS}]+")


class TooManyWords(InvalidPayload):
    """The words of a text do not fit into one transaction."""

    code = "TooManyWords"


def different_words(text: TextIO) -> list[str]:
    """The words of three or more characters, sorted, in lower case, and as people type them: without ligatures.

    Raises:
        TooManyWords: They have more than `MAX_CHARACTERS`.
    """
    words: set[str] = set()
    characters = 0
    unfinished = ""
    while (chunk := text.read(CHUNK_CHARACTERS)) or unfinished:
        normalized = unicodedata.normalize("NFKC", unfinished + (chunk or " "))  # a space ends the last word
        *finished, unfinished = _BETWEEN_WORDS.split(normalized)
        new = {word.lower() for word in finished if len(word) >= MIN_WORD_CHARACTERS} - words
        words |= new
        characters += sum(len(word) + 1 for word in new)
        if max(characters, len(unfinished)) > MAX_CHARACTERS:
            raise TooManyWords(f"the different words have more than {MAX_CHARACTERS} characters. Fix: split the file")
    return sorted(words)

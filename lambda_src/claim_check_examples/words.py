"""Finds the distinct words in a text of any length."""

import re
import unicodedata
from typing import Final, TextIO

from claim_check import InvalidPayload

CHUNK_CHARACTERS: Final = 64 * 1024
MIN_WORD_CHARACTERS: Final = 3

MAX_CHARACTERS: Final = 800_000
"""The limit on the total length of the distinct words, plus a space each. A transaction holds 4 MB, at 4 bytes each."""

_MARKS: Final = "".join(mark for mark in map(chr, range(0x10000)) if unicodedata.category(mark).startswith("M"))
r"""Accents and vowel signs, which belong to words even though ``\w`` doesn't match them."""

_BETWEEN_WORDS: Final = re.compile(rf"[^\w{_MARKS}]+")


class TooManyWords(InvalidPayload):
    """The text has too many distinct words to fit in one transaction."""

    code = "TooManyWords"


def different_words(text: TextIO) -> list[str]:
    """Return the distinct words of three or more characters, sorted, in lowercase, and with ligatures expanded.

    Raises:
        TooManyWords: The words add up to more than `MAX_CHARACTERS`.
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
            raise TooManyWords(f"the distinct words exceed {MAX_CHARACTERS} characters. Fix: split the file")
    return sorted(words)

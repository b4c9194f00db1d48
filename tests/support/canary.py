"""Detects leaks with canaries: strings that may appear only in payloads, file names, and object keys.

A canary is found whether it's plain, JSON-escaped, URL-encoded, or in Base64.
"""

import base64
import json
import traceback
import uuid
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from urllib.parse import quote

MIN_LENGTH = 16
"""Shorter strings would match by chance."""


@dataclass
class Canary:
    """One run's secrets.

    Attributes:
        token: The string that payloads and file names contain.
        secrets: The strings that must not leak: the token, and any that were added.
    """

    token: str = field(default_factory=lambda: f"canary-{uuid.uuid4().hex}")
    secrets: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        self.keep(self.token)

    def keep(self, *secrets: str) -> None:
        """Add object keys, URLs, or other strings that must not leak."""
        for secret in secrets:
            assert len(secret) >= MIN_LENGTH, f"{secret!r} would be found by chance"
            self.secrets.add(secret)

    def payload(self, length: int = 0) -> bytes:
        """Return a payload that contains the token, and has at least the given size."""
        line = f"{self.token},{uuid.uuid4()}\n".encode()
        return line * max(1, -(-length // len(line)))

    def leaks(self, places: Mapping[str, Iterable[str]]) -> list[str]:
        """Return the leaks with their surrounding text, at most one for each string that's searched."""
        forms = sorted({form for secret in self.secrets for form in forms_of(secret)})
        return [
            f"{place}: …{text[max(0, at - 60) : at + len(form) + 20]}…"
            for place, texts in places.items()
            for text in texts
            for form, at in _first(text, forms)
        ]


def forms_of(secret: str) -> Iterator[str]:
    """Return the encodings in which a secret could appear."""
    yield secret
    yield json.dumps(secret)[1:-1]
    yield quote(secret, safe="")
    yield quote(secret)
    for shift in range(3):  # where it lies in the encoded text decides which letters come out; the edges are cut off
        encoded = base64.b64encode(b"\0" * shift + secret.encode()).decode().rstrip("=")
        yield encoded[(0, 2, 3)[shift] : -1]


def told(error: BaseException) -> str:
    """Return everything that an exception reveals: its message, its causes, and their tracebacks."""
    return "".join(traceback.format_exception(error)) + repr(error)


def _first(text: str, forms: Iterable[str]) -> Iterator[tuple[str, int]]:
    for form in forms:
        at = text.find(form)
        if at >= 0:
            yield form, at
            return

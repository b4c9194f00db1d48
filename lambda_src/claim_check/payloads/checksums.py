"""Computes S3's full-object checksums incrementally, as the bytes are streamed.

S3 adds a CRC-64/NVME to objects that are uploaded without a checksum.
"""

import hashlib
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, Literal, Protocol

lazy import anycrc

type Algorithm = Literal["SHA256", "CRC64NVME", "CRC32C", "CRC32", "SHA512", "SHA1", "MD5"]


@dataclass(frozen=True, slots=True)
class Checksum:
    """S3's checksum of a whole object, as opposed to a multipart composite checksum (``hash-of-hashes-N``)."""

    algorithm: Algorithm
    value: bytes


class Running(Protocol):
    def update(self, piece: bytes, /) -> object:
        """Add more bytes to the checksum."""

    def digest(self) -> bytes:
        """Return the big-endian checksum of all bytes so far."""


def running(algorithm: Algorithm) -> Running:
    return _MAKERS[algorithm]()


class _Crc:
    def __init__(self, model: str, size: int) -> None:
        self._model = anycrc.Model(model)
        self._size = size
        self._value: int = self._model.calc(b"")

    def update(self, piece: bytes, /) -> None:
        self._value = self._model.calc(piece, self._value)

    def digest(self) -> bytes:
        return self._value.to_bytes(self._size, "big")


_MAKERS: Final[dict[Algorithm, Callable[[], Running]]] = {
    "SHA256": hashlib.sha256,
    "CRC64NVME": lambda: _Crc("CRC64-NVME", 8),
    "CRC32C": lambda: _Crc("CRC32C", 4),
    "CRC32": lambda: _Crc("CRC32", 4),
    "SHA512": hashlib.sha512,
    "SHA1": lambda: hashlib.sha1(usedforsecurity=False),
    "MD5": lambda: hashlib.md5(usedforsecurity=False),
}

ALGORITHMS: Final = tuple(_MAKERS)
"""The supported algorithms, in order of preference."""

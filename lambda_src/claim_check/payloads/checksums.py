"""Computes S3's full-object checksums incrementally, as the bytes are streamed.

Python provides SHA-256, SHA-1, and CRC-32. CRC-32C and CRC-64/NVME are implemented here, and take 10 to 15 ms per MiB.
S3 adds a CRC-64/NVME to objects that are uploaded without a checksum.
"""

from __future__ import annotations

import hashlib
import zlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Final, Literal, Protocol, TypeAlias

Algorithm: TypeAlias = Literal["SHA256", "CRC64NVME", "CRC32C", "CRC32", "SHA1"]


@dataclass(frozen=True, slots=True)
class Checksum:
    """S3's checksum of a whole object, as opposed to a multipart composite checksum (``hash-of-hashes-N``).

    Attributes:
        algorithm: The algorithm's name in S3.
        value: The checksum's raw bytes.
    """

    algorithm: Algorithm
    value: bytes


class Running(Protocol):
    """An incremental checksum, with the same interface as a `hashlib` hash."""

    def update(self, piece: bytes, /) -> object:
        """Add more bytes to the checksum."""

    def digest(self) -> bytes:
        """Return the big-endian checksum of all bytes so far."""


def running(algorithm: Algorithm) -> Running:
    """Return a new incremental checksum for an algorithm."""
    return _MAKERS[algorithm]()


class _Crc32:
    def __init__(self) -> None:
        self._value = 0

    def update(self, piece: bytes, /) -> None:
        self._value = zlib.crc32(piece, self._value)

    def digest(self) -> bytes:
        return self._value.to_bytes(4, "big")


class _ReflectedCrc:
    """A reflected (least significant bit first) CRC that processes large blocks without a Python loop over each byte.

    The data is split into words of the CRC's own size, such as 4 bytes for CRC-32. For each word, the CRC is updated
    with ``state = advance(state ^ word)``. Here, ``advance`` runs the CRC over one word of zeros.

    Because ``advance(a ^ b) == advance(a) ^ advance(b)``, a block of n words can be halved without changing its CRC.
    Each word in the first half is advanced n/2 times, and XORed into the matching word in the second half. `_Fold` does
    that to all words at once, using `bytes.translate` and big integers.
    """

    def __init__(self, polynomial: int, width: int) -> None:
        self._size = width // 8
        self._mask = (1 << width) - 1
        self._polynomial = polynomial
        self._single = _single(polynomial)
        self._value = self._mask

    def update(self, piece: bytes, /) -> None:
        rest = memoryview(piece)
        while (words := len(rest) // self._size) >= _FOLDED_WORDS:
            length = (1 << (words.bit_length() - 1)) * self._size
            first = (self._value ^ int.from_bytes(rest[: self._size], "little")).to_bytes(self._size, "little")
            self._value = 0
            self._step(self._folded(first + bytes(rest[self._size : length])))
            rest = rest[length:]
        self._step(rest)

    def digest(self) -> bytes:
        return (self._value ^ self._mask).to_bytes(self._size, "big")

    def _step(self, piece: bytes | memoryview) -> None:
        value = self._value
        single = self._single
        for byte in piece:
            value = single[(value ^ byte) & 0xFF] ^ (value >> 8)
        self._value = value

    def _folded(self, block: bytes) -> bytes:
        """Fold a block whose word count is a power of two into a short block that has the same CRC."""
        planes = [block[position :: self._size] for position in range(self._size)]
        while (half := len(planes[0]) // 2) >= _FOLDED_WORDS // 2:
            planes = _fold(self._polynomial, self._size, half).halve(planes)
        return bytes(byte for word in zip(*planes, strict=True) for byte in word)


class _Fold:
    """Lookup tables that give a CRC's state after a fixed number of zero bytes. See `_ReflectedCrc`.

    There is one table for each pair of an input byte position and an output byte position.
    """

    def __init__(self, size: int, columns: Sequence[int]) -> None:
        self._tables: list[list[bytes]] = []
        for position in range(size):
            images = [0]
            for bit in columns[8 * position : 8 * position + 8]:
                images += [image ^ bit for image in images]
            self._tables.append([bytes(image >> 8 * out & 0xFF for image in images) for out in range(size)])

    def halve(self, planes: Sequence[bytes]) -> list[bytes]:
        """Shrink a block of data to half its length, without changing its CRC.

        The block is treated as a series of words, each as wide as the CRC. ``planes[n]`` holds byte n of every word,
        and the result has the same layout. Each word in the first half is mapped through the lookup tables, and then
        XORed into the corresponding word in the second half.
        """
        half = len(planes[0]) // 2
        firsts = [plane[:half] for plane in planes]
        folded = []
        for out, plane in enumerate(planes):
            total = int.from_bytes(plane[half:], "little")
            for first, tables in zip(firsts, self._tables, strict=True):
                total ^= int.from_bytes(first.translate(tables[out]), "little")
            folded.append(total.to_bytes(half, "little"))
        return folded


_FOLDED_WORDS: Final = 64
"""The smallest block, in words, that is worth folding."""


@cache
def _single(polynomial: int) -> Sequence[int]:
    """Return the standard 256-entry lookup table for a reflected CRC polynomial."""
    table = []
    for byte in range(256):
        value = byte
        for _ in range(8):
            value = (value >> 1) ^ (polynomial if value & 1 else 0)
        table.append(value)
    return table


@cache
def _columns(polynomial: int, size: int, words: int) -> Sequence[int]:
    """Return the bit matrix that maps a CRC's state to its state after ``words * size`` zero bytes.

    The matrix is a list of columns, one for each bit of the state. ``words`` must be a power of two.
    """
    if words == 1:
        single = _single(polynomial)
        columns = []
        for bit in range(8 * size):
            value = 1 << bit
            for _ in range(size):
                value = single[value & 0xFF] ^ (value >> 8)
            columns.append(value)
        return columns
    half = _columns(polynomial, size, words // 2)
    return [_image(half, column) for column in half]


def _image(columns: Sequence[int], value: int) -> int:
    """Multiply a bit matrix, given as its columns, by a value."""
    total = 0
    while value:
        lowest = value & -value
        total ^= columns[lowest.bit_length() - 1]
        value ^= lowest
    return total


@cache
def _fold(polynomial: int, size: int, words: int) -> _Fold:
    return _Fold(size, _columns(polynomial, size, words))


_CRC32C: Final = 0x82F63B78
_CRC64NVME: Final = 0x9A6C9329AC4BC9B5

_MAKERS: Final[dict[Algorithm, Callable[[], Running]]] = {
    "SHA256": hashlib.sha256,
    "CRC64NVME": lambda: _ReflectedCrc(_CRC64NVME, 64),
    "CRC32C": lambda: _ReflectedCrc(_CRC32C, 32),
    "CRC32": _Crc32,
    "SHA1": lambda: hashlib.sha1(usedforsecurity=False),
}

ALGORITHMS: Final = tuple(_MAKERS)
"""The supported algorithms, in order of preference."""

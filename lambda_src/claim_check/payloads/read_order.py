"""Decides which of a list's file objects can be read at the same time.

Two file objects that share a position would cut each other's payloads short. `claim_check.payloads.handover` makes them
take turns, but only if their attributes lead to the same object, and in no particular order. That leaves three cases:

- An application's adapter can reach another payload's file in any way, such as through its bound methods.
- The operating system shares a position between copies of a descriptor.
- Streams that each read the next part of one source get the right parts only in the list's order.

All other streams have to be read together, because one can wait for another, as a process's stdout does for its stderr.
"""

import io
import os
from collections import Counter
from collections.abc import Hashable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import BinaryIO, Final, cast

from claim_check.payloads.sections import Section
from claim_check.payloads.wrappers import can_seek, layers_of

_TRANSPARENT_MODULES: Final = (
    *("_io.", "tempfile.", "gzip.", "bz2.", "lzma.", "compression.", "tarfile.", "zipfile."),
    *("socket.", "ssl.", "http.client.", "urllib3.response.", "botocore.response.", "botocore.httpchecksum."),
    *("django.core.files.", "werkzeug.datastructures."),
)
"""The modules whose file objects keep whatever they read from in an attribute, where `layers_of` finds it."""


@dataclass(frozen=True, slots=True)
class ReadStep:
    """The indexes of payloads that can go to threads together, and the turn that they have to share, if any."""

    indexes: list[int]
    turn: Hashable = None


@dataclass(frozen=True, slots=True)
class _File:
    layers: list[object]
    can_seek: bool
    inodes: dict[int, tuple[int, int]]
    """For each layer that has a descriptor, its `id` and the file on disk that it has open."""

    @property
    def is_transparent(self) -> bool:
        return all(f"{type(layer).__module__}.".startswith(_TRANSPARENT_MODULES) for layer in self.layers)


def read_steps(payloads: Sequence[object]) -> list[ReadStep]:
    """Group payloads into steps, each of which must finish before the next begins.

    Files that can seek come before streams, because their positions are restored afterward.
    """
    files = _files_in(payloads)
    seekable = {index: file for index, file in files.items() if file.can_seek}
    shared, chained = _maybe_shared(seekable), _chained(files)
    if not shared and not chained and all(file.is_transparent for file in files.values()):
        return [ReadStep(list(range(len(payloads))))]
    return [
        ReadStep([index for index in seekable if index not in shared]),
        ReadStep(shared, turn=object()),
        *(ReadStep([index]) for index in chained),
        ReadStep([index for index in range(len(payloads)) if index not in seekable and index not in chained]),
    ]


def has_chained_streams(payloads: Sequence[object]) -> bool:
    """Return whether several streams read from one source, which makes their content depend on the order of reading."""
    return bool(_chained(_files_in(payloads)))


def _maybe_shared(files: dict[int, _File]) -> list[int]:
    """Return the adapters, and the files that are open more than once, because a descriptor's copy looks like that."""
    inodes = {layer: inode for file in files.values() for layer, inode in file.inodes.items()}
    openings = Counter(inodes.values())
    return [
        index
        for index, file in files.items()
        if not file.is_transparent or any(openings[inode] > 1 for inode in file.inodes.values())
    ]


def _chained(files: dict[int, _File]) -> list[int]:
    streams = {index: file for index, file in files.items() if not file.can_seek}
    readers = Counter(id(layer) for stream in streams.values() for layer in stream.layers)
    return [index for index, stream in streams.items() if any(readers[id(layer)] > 1 for layer in stream.layers)]


def _files_in(payloads: Sequence[object]) -> dict[int, _File]:
    """Describe the application's file objects, by their indexes. A `Section` is the library's own."""
    files = {}
    for index, payload in enumerate(payloads):
        if hasattr(payload, "read") and not isinstance(payload, Section):
            with suppress(Exception):  # a closed or broken file fails its own event, when it's read
                layers = layers_of(payload)
                inodes = {id(layer): _inode_of(layer) for layer in layers if isinstance(layer, io.FileIO)}
                files[index] = _File(layers, can_seek(cast("BinaryIO", payload)), inodes)
    return files


def _inode_of(file: io.FileIO) -> tuple[int, int]:
    with suppress(OSError, ValueError):  # an adapter may keep a file that it has closed
        status = os.fstat(file.fileno())
        return status.st_dev, status.st_ino
    return 0, 0

"""Decides which of a list's file objects can be read at the same time.

Two file objects that share a position would cut each other's payloads short. `claim_check.payloads.handover` makes them
take turns, but only if their attributes lead to the same object, and in no particular order. That leaves three cases:

- An application's adapter can reach another payload's file in any way, such as through a closure.
- The operating system shares a position between copies of a descriptor.
- Streams that each read the next part of one source get the right parts only in the list's order.

All other streams have to be read together, because one can wait for another, as a process's stdout does for its stderr.
So streams whose common source is hidden from `layers_of` are safe only in a generator.
"""

import io
import os
from collections import Counter, defaultdict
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

    @property
    def is_transparent(self) -> bool:
        return all(f"{type(layer).__module__}.".startswith(_TRANSPARENT_MODULES) for layer in self.layers)


def has_chained_streams(payloads: Sequence[object]) -> bool:
    """Return whether a stream reads from the same source as another payload, so that their order matters."""
    files = {id(payloads[index]): file for index, file in _files_in(payloads).items()}.values()
    readers = Counter(id(layer) for file in files for layer in file.layers)
    return any(readers[id(layer)] > 1 for file in files if not file.can_seek for layer in file.layers)


def read_steps(payloads: Sequence[object]) -> list[ReadStep]:
    """Group payloads into steps, each of which must finish before the next begins.

    Files that can seek come before streams, because their positions are restored afterward.
    """
    files = _files_in(payloads)
    seekable = {index: file for index, file in files.items() if file.can_seek}
    copied = _copied_descriptors([layer for file in seekable.values() for layer in file.layers])
    shared = [
        index
        for index, file in seekable.items()
        if not file.is_transparent or not copied.isdisjoint(map(id, file.layers))
    ]
    if not shared and all(file.is_transparent for file in files.values()):
        return [ReadStep(list(range(len(payloads))))]
    return [
        ReadStep([index for index in seekable if index not in shared]),
        ReadStep(shared, turn=object()),
        ReadStep([index for index in range(len(payloads)) if index not in seekable]),
    ]


def _copied_descriptors(layers: Sequence[object]) -> set[int]:
    """Return the `id` of each raw file whose descriptor may be a copy of another's, or the original of a copy."""
    by_inode: defaultdict[tuple[int, int], set[io.FileIO]] = defaultdict(set)
    for layer in layers:
        if isinstance(layer, io.FileIO):
            with suppress(OSError, ValueError):  # an adapter may keep a file that it has closed
                status = os.fstat(layer.fileno())
                by_inode[status.st_dev, status.st_ino].add(layer)
    return {
        id(file)
        for files in by_inode.values()
        if len(files) > 1 and any(isinstance(file.name, int) for file in files)  # opening by name gives a new position
        for file in files
    }


def _files_in(payloads: Sequence[object]) -> dict[int, _File]:
    """Describe the application's file objects, by their indexes. A `Section` is the library's own."""
    files = {}
    for index, payload in enumerate(payloads):
        if isinstance(payload, bytes | Section):
            continue
        with suppress(Exception):  # a closed or broken file fails its own event, when it's read
            if hasattr(payload, "read"):
                files[index] = _File(layers_of(payload), can_seek(cast("BinaryIO", payload)))
    return files

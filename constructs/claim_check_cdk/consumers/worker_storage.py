"""Fargate's storage limits, and a worker's share. The rules import this, so it must not load the slow ``aws_ecs``."""

from dataclasses import dataclass
from typing import Final

from constructs import Construct

from claim_check_cdk.base.records import Record

DEFAULT_STORAGE_GIB: Final = 20
MAX_STORAGE_GIB: Final = 200

IMAGE_GIB: Final = 4
"""The storage reserved for the container image, which Fargate keeps both compressed and unpacked."""


@dataclass(frozen=True)
class WorkerStorage(Record):
    """A worker's room for temporary files, and the largest file. ``is_given`` says that the pipeline sets the room."""

    pipeline: Construct
    temp_mib: int
    file_bytes: int
    is_given: bool

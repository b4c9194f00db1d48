"""The events of a case. Each class's name is its event type."""

from pydantic import AwareDatetime, BaseModel, Field


class Fact(BaseModel):
    case: str


class CaseOpened(Fact):
    files: list[str] = Field(min_length=1, max_length=50)


class FileAdded(Fact):
    name: str


class FileExtracted(Fact):
    name: str


class CaseReady(Fact):
    """Every file has been extracted."""


class FilesDue(Fact):
    """A timer: every file should have been extracted by now."""


class FilesStalled(Fact):
    """Some files weren't extracted in time."""


class DeadlineSet(Fact):
    at: AwareDatetime
    version: int


class DeadlineDue(Fact):
    """A timer for one version of the deadline."""

    version: int


class DeadlinePassed(Fact):
    """The current deadline has passed."""

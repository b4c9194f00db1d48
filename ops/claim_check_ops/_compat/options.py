"""Options and choices of earlier versions, by command."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from claim_check.tables import FORMER_INBOX_STATES, FORMER_OUTBOX_STATES


@dataclass(frozen=True, slots=True)
class FormerOption:
    """An option that a command had.

    Attributes:
        advice: What to do instead.
        kind: Type of its value.
        minimum: The lowest value of a number.
        today: The argument of today's function that gets its value.
        refused: Whether the command fails, because it can no longer do what the option asks for.
    """

    flag: str
    advice: str
    kind: type = bool
    minimum: float | None = None
    today: str | None = None
    refused: bool = False

    @property
    def name(self) -> str:
        """Its name among the parameters of the command, which none of today's has."""
        return "former" + self.flag.replace("-", "_")


_NO_EFFECT: Final = "It has no effect, because `reconcile` no longer looks for payloads to delete; remove it"

OPTIONS: Final[Mapping[str, Sequence[FormerOption]]] = {
    "dlq show": [FormerOption("--reveal-key", "Use --reveal, which prints the whole body")],
    "dlq redrive": [
        FormerOption("--delete-completed", "A redrive now deletes completed messages by default"),
        FormerOption(
            "--journal",
            "A redrive keeps no journal. Fix: remove the option. To continue a redrive, run the same command again; "
            "for a record of what it did, use --json",
            kind=str,
            refused=True,
        ),
    ],
    "ingest reconcile": [FormerOption("--anew", "Use --restart", today="restart")],
    "reconcile": [
        FormerOption(
            "--delete",
            "The lifecycle rule of the bucket deletes unpublished payloads when their retention ends. "
            "Fix: remove the option",
            refused=True,
        ),
        FormerOption("--rate", _NO_EFFECT, kind=float),
        FormerOption("--looks", _NO_EFFECT, kind=int),
    ],
    "status": [
        FormerOption(
            "--max-rows",
            "It limits only the counts under `consumers` in JSON. Use `claim-check inbox list --max-rows`",
            kind=int,
            minimum=1,
        )
    ],
}

SPELLINGS: Final[Mapping[str, Mapping[str, str]]] = {
    "catch-up": {"--after": "--since", "--show-keys": "--reveal"},
    "dlq check": {"--newer-than": "--since"},
    "dlq delete": {"--newer-than": "--since"},
    "dlq list": {"--newer-than": "--since"},
    "dlq redrive": {"--newer-than": "--since"},
    "find": {"--show-keys": "--reveal"},
    "inbox list": {"--code": "--reason"},
    "inbox rerun": {"--after": "--since"},
    "ingest reconcile": {"--show-keys": "--reveal"},
    "reconcile": {"--reveal-keys": "--reveal"},
}
"""Other spellings of today's options, from versions up to 0.4. They work without a notice, and the help omits them."""

STATES: Final[Mapping[str, Mapping[str, str]]] = {
    "inbox list": FORMER_INBOX_STATES,
    "outbox list": FORMER_OUTBOX_STATES,
}
"""Former values of ``--state``, and today's."""

ARGUMENTS: Final[Mapping[str, Mapping[str, object]]] = {"outbox discard": {"yes": True}}
"""Arguments with which today's function does what the command did, if the former meanings are selected."""

COMMANDS: Final = (
    "dlq list",
    "dlq redrive",
    "dlq show",
    "inbox list",
    "inbox show",
    "ingest reconcile",
    "ingest show",
    "outbox discard",
    "outbox list",
    "outbox retry",
    "reconcile",
    "status",
)
"""Commands whose options or JSON have changed."""

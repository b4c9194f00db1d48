"""Builds every command that the CLI and the console suggest, so that it goes where the running command went."""

import os
import re
import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import urlsplit

_COMPONENT: Final = frozenset({"--component", "--consumer", "--function", "--ingest", "--outbox", "--table"})
"""The options that select a component. ``--database`` is left out, because its URL can contain a password."""

_QUEUE: Final = frozenset({"--archive-bucket", "--dlq-url", "--no-archive", "--source-queue"})
_AWS_CALL: Final = re.compile(r"""(?P<quoted>'[^']*'|"'")|(?:^|(?<=\$\())aws(?= )""")
"""Also matches what `shlex` has quoted, so that a value is never mistaken for a call."""


def suggest(command: str, /, *arguments: str, selector: str | None = None, **options: object) -> str:
    """Return a shell-quoted ``claim-check`` command line.

    It has the running command's ``--local``, profile, and Region. Unless you pass them, it also has that command's
    component, dead-letter queue, and tenant, as far as the suggested command accepts them.

    Args:
        command: The fixed words, such as ``dlq list --messages``.
        *arguments: Words that may need quoting.
        selector: The shell-quoted option that selects a component, or an empty string to select none.
        **options: Options by name. Empty ones are omitted, and a list repeats its option. Pass ``tenant=None`` for a
            message that may not have the running command's tenant.
    """
    words = [*command.split(), *arguments, *_as_words(options), *shlex.split(selector or "")]
    wanted = set(_QUEUE)
    if selector is None and _COMPONENT.isdisjoint(words):
        wanted |= _COMPONENT
    if "tenant" not in options:
        wanted.add("--tenant")
    current = running_command()
    target = _as_words({"local": current.local, "profile": current.profile, "region": current.region})
    return shlex.join(["claim-check", *target, *words, *_inherited(wanted.difference(words), _parameters_of(words))])


def suggest_aws(template: str, /, *values: object) -> str:
    """Return a command line whose ``aws`` calls use the running command's emulator, or its profile and Region.

    Each ``{}`` in the template is replaced with a shell-quoted value.
    """
    line = template.format(*(shlex.quote(str(value)) for value in values))
    current = running_command()
    if current.local:
        return aws_for_emulator(line, os.environ["AWS_ENDPOINT_URL"], os.environ.get("AWS_DEFAULT_REGION"))
    return _with_aws_options(line, profile=current.profile, region=current.region)


def aws_for_emulator(line: str, endpoint_url: str, region: str | None) -> str:
    """Point each ``aws`` call in a command line at an emulator."""
    return _with_aws_options(line, endpoint_url=endpoint_url, region=region, no_sign_request=True)


def _with_aws_options(line: str, **options: object) -> str:
    start = shlex.join(["aws", *_as_words(options)])
    return _AWS_CALL.sub(lambda found: found["quoted"] or start, line)


def _parameters_of(words: Sequence[str]) -> Sequence[Any]:
    command = running_command().cli
    for word in words:
        command = getattr(command, "commands", {}).get(word, command)
    return getattr(command, "params", ())


def _inherited(wanted: Collection[str], parameters: Sequence[Any]) -> Iterator[str]:
    """Yield the words that repeat the running command's wanted options, for a command with these parameters."""
    given = running_command().options
    for parameter in parameters:
        flags = [flag for flag in (*parameter.opts, *parameter.secondary_opts) if flag in wanted and given.get(flag)]
        if flags and (parameter.multiple or len(_values(given[flags[0]])) == 1):
            yield from _option(flags[0], given[flags[0]])


def _as_words(options: Mapping[str, object]) -> Iterator[str]:
    for name, given in options.items():
        yield from _option(f"--{name.replace('_', '-')}", given)


def _option(flag: str, given: object) -> Iterator[str]:
    for value in filter(None, _values(given)):
        yield flag
        if value is not True:
            yield str(value)


def _values(given: object) -> Sequence[object]:
    return given if isinstance(given, list | tuple) else [given]


@dataclass(frozen=True, slots=True, kw_only=True)
class RunningCommand:
    """The running command. ``profile`` and ``region`` reach the same account from another shell.

    ``options`` has the values of its own options, including defaults, under each of their flags.
    """

    local: bool = False
    profile: str | None = None
    region: str | None = None
    options: Mapping[str, object] = field(default_factory=dict)
    cli: Any = None


lookup_warnings = ContextVar[Collection[str]]("lookup_warnings", default=())
"""The warnings so far about deployments that the current command leaves out. Its JSON repeats them."""

_running: Final = [RunningCommand()]  # not a context variable, because every thread must see it, like the environment


def running_command() -> RunningCommand:
    """Return the running command. Outside of a command, it has no options."""
    return _running[-1]


def is_emulator() -> bool:
    """Return whether the running command uses the emulator, through either ``--local`` or ``AWS_ENDPOINT_URL``."""
    host = urlsplit(os.environ.get("AWS_ENDPOINT_URL", "")).hostname
    return running_command().local or host in {"127.0.0.1", "localhost"}


@contextmanager
def running(command: RunningCommand) -> Iterator[None]:
    _running.append(command)
    try:
        yield
    finally:
        _running.remove(command)

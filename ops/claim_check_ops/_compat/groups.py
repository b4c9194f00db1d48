"""Adds deprecated options and commands to the CLI's command groups."""

from __future__ import annotations

import copy
import functools
import importlib
import os
from collections.abc import Callable, Mapping
from contextvars import copy_context
from typing import Annotated, Any, Final, Literal, get_args, get_origin, get_type_hints

import typer
from typer.core import TyperGroup

from claim_check_ops._compat import options
from claim_check_ops._compat.call import Call, notify
from claim_check_ops._compat.meanings import VARIABLE, former_meanings, keeps_completed
from claim_check_ops.shell import terminal

_MODULES: Final = {"dlq": "claim_check_ops._compat.dlq", "local": "claim_check_ops._compat.local"}
"""The module that defines each group's deprecated commands."""

_STATE: Final = "--state"


def former_commands(group: str) -> Mapping[str, Any]:
    """Return a group's deprecated commands, keyed by name."""
    return typer.main.get_group(importlib.import_module(_MODULES[group]).app).commands


class FormerCommands(TyperGroup):
    """A command group that includes deprecated commands."""

    def list_commands(self, ctx: Any) -> list[str]:
        """List only the visible commands. Otherwise, typer would generate documentation for the hidden ones."""
        return [name for name in super().list_commands(ctx) if not self.commands[name].hidden]


class FormerOptions(TyperGroup):
    """The top-level command group, extended so that commands accept deprecated options and print old JSON keys."""

    def __init__(self, **settings: Any) -> None:
        """Add the deprecated commands and options to the commands that typer has built."""
        super().__init__(**settings)
        self._command("dlq").commands.update(former_commands("dlq"))
        for words in options.COMMANDS:
            command = self._command(words)
            command.params += map(_hidden_parameter, options.OPTIONS.get(words, ()))
            command.callback = _compatible(words, command.callback)
        for words, spellings in options.SPELLINGS.items():
            command = self._command(words)
            command.params += [_spelled(command, former, today) for former, today in spellings.items()]

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Translate deprecated ``--state`` values before typer validates them."""
        for former, today in options.STATES.get(" ".join(args[:2]), {}).items():
            replaced = _with_state(args, former, today)
            if replaced != args and not ctx.resilient_parsing:
                notify(f"{_STATE} {former}", f"Use {_STATE} {today}")
            args = replaced
        return super().resolve_command(ctx, args)

    def _command(self, words: str) -> Any:
        command: Any = self
        for word in words.split():
            command = command.commands[word]
        return command


def _with_state(words: list[str], former: str, today: str) -> list[str]:
    replaced = list(words)
    for index, word in enumerate(words):
        if word == f"{_STATE}={former}":
            replaced[index] = f"{_STATE}={today}"
        elif word == former and words[index - 1] == _STATE:
            replaced[index] = today
    return replaced


def _spelled(command: Any, former: str, today: str) -> Any:
    """Return a hidden alias of an option. ``today`` is the current flag, and ``former`` is the deprecated flag."""
    parameter = copy.copy(next(parameter for parameter in command.params if today in parameter.opts))
    parameter.opts = [former]
    parameter.hidden = True
    return parameter


def _hidden_parameter(option: options.FormerOption) -> Any:
    """Build a hidden parameter from a dummy function, because typer only creates parameters from signatures."""

    def declaration(value: object = False if option.kind is bool else None) -> None:
        """Do nothing. Typer only reads this function's signature."""

    declared = typer.Option(option.flag, min=option.minimum, hidden=True)
    declaration.__annotations__ = {"value": Annotated[option.kind, declared]}
    app = typer.Typer(add_completion=False)
    app.command()(declaration)
    (parameter,) = typer.main.get_command(app).params
    parameter.name = option.name
    return parameter


def _compatible(command: str, today: Callable[..., object]) -> Callable[..., object]:
    """Wrap a command's function so that it also accepts its deprecated options."""

    @functools.wraps(today)
    def run(**arguments: object) -> None:
        copy_context().run(_run, _call(command, arguments), today)

    if command in options.STATES:  # for tools that read which values a command accepts
        states = (*_choices(get_type_hints(today)["state"]), *options.STATES[command])
        run.__annotations__ = {**run.__annotations__, "state": Literal[states]}
    return run


def _choices(hint: object) -> list[str]:
    if get_origin(hint) is Literal:
        return list(get_args(hint))
    return [choice for part in get_args(hint) for choice in _choices(part)]


def _call(command: str, arguments: dict[str, object]) -> Call:
    """Build a `Call`, removing the deprecated options from the arguments and printing a notice for each."""
    with terminal.exit_codes():
        selected = former_meanings()
    former = {}
    for option in options.OPTIONS.get(command, ()):
        value = arguments.pop(option.name)
        if value is None or value is False:
            continue
        if option.refused:
            terminal.echo(f"{option.flag} was removed, and nothing was done. {option.advice}", err=True)
            raise typer.Exit(terminal.WRONG_USE)
        notify(option.flag, option.advice)
        former[option.flag] = value
        if option.today is not None:
            arguments[option.today] = value
    if selected:
        arguments.update(options.ARGUMENTS.get(command, {}))
    return Call(command=command, arguments=arguments, former=former, former_meanings=selected)


def _run(call: Call, today: Callable[..., object]) -> None:
    """Run a command with its compatibility hooks. This sets context variables, so call it in a copied context."""
    from claim_check_ops._compat import dlq, documents, variables  # imported late to keep --help fast

    variables.notify_of_former_names(os.environ)
    terminal.json_editor.set(documents.editor(call))
    if call.command == "dlq redrive" and call.former_meanings and "--delete-completed" not in call.former:
        terminal.echo(f"{VARIABLE} is set: completed messages are deleted only with --delete-completed.", err=True)
        keeps_completed.set(True)
    if "--reveal-key" in call.former:
        dlq.show_with_key(call.arguments)
    else:
        today(**call.arguments)

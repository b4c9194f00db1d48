"""Makes ``--help`` use the usual notation for values, such as ``FILE...`` and ``--limit INTEGER``.

Recent versions of typer show Python types instead, including ``<bool>`` for a flag that takes no value. Older versions
lack the methods that are replaced here, and need no change.
"""

from __future__ import annotations

import re
from typing import Any, Final

_PYTHON_TYPE: Final = re.compile(r"<(?:list\[)?(?P<name>.+?)(?: range)?\]?>")
_VALUE_NAMES: Final = {"bool": "", "str": "TEXT", "int": "INTEGER", "float": "NUMBER"}


def use_usual_notation(command: Any) -> None:
    """Change how a command and its subcommands show their parameters."""
    for subcommand in vars(command).get("commands", {}).values():  # vars() avoids loading a lazy group
        use_usual_notation(subcommand)
    get_params = command.get_params  # unlike `params`, this includes --help
    command.get_params = lambda context: [_in_usual_notation(parameter) for parameter in get_params(context)]


def _in_usual_notation(parameter: Any) -> Any:
    if not hasattr(parameter, "display_type_rich"):
        return parameter
    if parameter.param_type_name == "argument":
        parameter.metavar = parameter.metavar or parameter.name.upper()
        parameter.display_type_rich = lambda **_: None
        parameter.get_usage_pieces = lambda _: [_usage_of(parameter)]
    else:
        parameter.display_type_rich = lambda ctx: parameter.metavar or _value_name(parameter.display_type(ctx))
    return parameter


def _usage_of(argument: Any) -> str:
    name = argument.metavar if argument.required else f"[{argument.metavar}]"
    return name if argument.nargs == 1 else f"{name}..."


def _value_name(python_type: str) -> str:
    match = _PYTHON_TYPE.fullmatch(python_type)
    name = match["name"] if match else python_type
    return f"[{name}]" if "|" in name else _VALUE_NAMES.get(name, name.upper())

"""A Griffe extension that shows the keys of ``**props: Unpack[…]`` as arguments, each with its type and default.

Griffe's own extension removes the keys from a base class, and prints an ``Annotated`` type as it's written.
"""

from typing import Any

import griffe


class Options(griffe.Extension):
    """Replaces ``**props`` in a function's signature and docstring."""

    def on_function(self, *, func: griffe.Function, **_: Any) -> None:
        """Add an argument for each key, including inherited ones."""
        if "props" not in func.parameters or func.parameters["props"].kind is not griffe.ParameterKind.var_keyword:
            return
        keys = func.modules_collection[func.parameters["props"].annotation.slice.canonical_path].attributes
        section = next(one for one in func.docstring.parsed if one.kind is griffe.DocstringSectionKind.parameters)
        section.value = [one for one in section.value if one.name != "props"]
        del func.parameters["props"]
        for name, key in keys.items():
            kind, default = key.annotation, "None"
            if str(kind).startswith("Annotated["):
                kind, call = kind.slice.elements
                default = str(call.arguments[0]).removeprefix("value=")
            by_keyword = griffe.ParameterKind.keyword_only
            func.parameters.add(griffe.Parameter(name, annotation=kind, kind=by_keyword, default=default))
            text = key.docstring.value
            section.value.append(griffe.DocstringParameter(name, description=text, annotation=kind, value=default))

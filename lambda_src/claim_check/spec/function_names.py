"""Parses function references, written as ``package.module:function`` or Lambda's ``package.module.function``."""


def module_and_function(reference: str) -> tuple[str, str]:
    """Split a reference into its module and function names. As in Lambda, the module path can contain slashes."""
    separator = ":" if ":" in reference else "."
    module, _, function = reference.rpartition(separator)
    return module.replace("/", "."), function


def names_a_function(reference: str) -> bool:
    """Return whether a string is ``package.module:function``, or its dotted form. Modules can have hyphens."""
    module, function = module_and_function(reference)
    return function.isidentifier() and all(name.replace("-", "_").isidentifier() for name in module.split("."))

"""The versions of Lambda's Python runtimes, and the modules that they provide by themselves."""

import sys
from typing import Final

BOTO3: Final = frozenset({"boto3", "botocore", "dateutil", "jmespath", "s3transfer", "six", "urllib3"})

OLDEST_MINOR: Final = 15
"""The oldest Python 3 minor version that runs the library."""

_OTHERS: Final = frozenset(
    {"awslambdaric", "bootstrap", "pip", "runtime_client", "simplejson", "snapshot_restore_py", "test"}
)
_REMOVED_IN: Final = {
    12: "asynchat asyncore distutils imp pkg_resources setuptools smtpd",
    13: "aifc audioop cgi cgitb chunk crypt imghdr lib2to3 mailcap nis nntplib ossaudiodev pipes sndhdr spwd sunau "
    "telnetlib uu xdrlib",
    15: "sre_compile sre_constants sre_parse",
}
"""The modules that code written for an earlier runtime may still import. An error explains where they went."""


def minor_of(runtime_name: str) -> int | None:
    """Return the minor version of a runtime such as ``python3.15``, or None if it isn't Python 3."""
    minor = runtime_name.removeprefix("python3.")
    return int(minor) if minor.isdecimal() else None


def has_module(name: str) -> bool:
    """Return whether Lambda's runtime for this version of Python provides a top-level module."""
    return name in sys.stdlib_module_names or name in BOTO3 | _OTHERS or name.startswith("_")


def removed_in(name: str) -> int | None:
    """Return the first Python 3 minor version whose runtime no longer has a module, or None if it wasn't removed."""
    return next((version for version, names in _REMOVED_IN.items() if name in names.split()), None)

"""Connects to an untrusted host name, using only its public IP addresses."""

from __future__ import annotations

import errno
import ipaddress
import socket
from typing import Final

_GLOBAL_UNICAST: Final = ipaddress.IPv6Network("2000::/3")
"""The IPv6 global unicast range. Many addresses outside it translate to IPv4 addresses, including private ones."""

_NO_ROUTE: Final = frozenset({errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT, errno.ENETUNREACH})
"""What an IPv6 address raises in a function without IPv6. It mustn't hide another address's timeout or refusal."""


class ForbiddenAddress(Exception):
    """The host name has no public IP address."""


def connect(host: str, port: int, *, allow_private: bool, timeout: float) -> socket.socket:
    """Connect to one of a host's allowed addresses. The name is resolved only once, which prevents DNS rebinding.

    Raises:
        ForbiddenAddress: The host has no allowed address, so no connection was attempted.
        OSError: The name is unknown, or no address accepted the connection within its share of the timeout.
    """
    addresses = [str(address[0]) for *_, address in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)]
    allowed = [address for address in addresses if allow_private or is_public(address)]
    failure: OSError | None = None
    for address in allowed:
        try:
            return socket.create_connection((address, port), timeout / len(allowed))
        except OSError as error:
            if failure is None or error.errno not in _NO_ROUTE:
                failure = error
    raise failure or ForbiddenAddress()


def is_public(address: str) -> bool:
    parsed = ipaddress.ip_address(address.partition("%")[0])
    parsed = getattr(parsed, "ipv4_mapped", None) or parsed
    if isinstance(parsed, ipaddress.IPv6Address):
        return parsed.is_global and parsed in _GLOBAL_UNICAST and parsed.sixtofour is None
    return parsed.is_global and not parsed.is_multicast

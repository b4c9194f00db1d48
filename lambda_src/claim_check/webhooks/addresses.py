"""Connections to a name that others chose: only to its public addresses."""

from __future__ import annotations

import ipaddress
import socket
from typing import Final

_GLOBAL_UNICAST: Final = ipaddress.IPv6Network("2000::/3")
"""Among the others are many that lead to IPv4 addresses, private ones included."""


class ForbiddenAddress(Exception):
    """The name has no public address."""


def connect(host: str, port: int, *, allow_private: bool, timeout: float) -> socket.socket:
    """Connect to an address that was checked. The name is looked up once, so a second answer cannot lead elsewhere.

    Raises:
        ForbiddenAddress: No connection was attempted.
        OSError: The name is unknown, or none of its addresses has accepted the connection in its share of the time.
    """
    addresses = [str(address[0]) for *_, address in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)]
    allowed = [address for address in addresses if allow_private or is_public(address)]
    failure: Exception = ForbiddenAddress()
    for address in allowed:
        try:
            return socket.create_connection((address, port), timeout / len(allowed))
        except OSError as error:
            failure = error
    raise failure


def is_public(address: str) -> bool:
    """Whether an IP address belongs to the internet."""
    parsed = ipaddress.ip_address(address.partition("%")[0])
    parsed = getattr(parsed, "ipv4_mapped", None) or parsed
    if isinstance(parsed, ipaddress.IPv6Address):
        return parsed.is_global and parsed in _GLOBAL_UNICAST and parsed.sixtofour is None
    return parsed.is_global and not parsed.is_multicast

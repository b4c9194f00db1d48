"""Chooses the TLS options that verify an RDS or Aurora server's certificate.

RDS uses private certificate authorities (CAs). Lambda's container images don't include the RDS CA certificates, and AWS
documents them as available only in Lambda's Node.js runtimes. The library therefore bundles the certificates, so that
functions, workers, and the CLI can verify the server without downloading anything. A secret can point to any server, so
the host name determines whether the bundled certificates are used.
"""

from __future__ import annotations

import base64
import os
import re
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any, Final

from claim_check.spec.domains import COMMERCIAL_DOMAIN, SOVEREIGN_DOMAIN

BUNDLE: Final = Path(__file__).with_name("rds_authorities.pem")

_RDS_HOST: Final = re.compile(rf"\.(?P<region>[\w-]+)\.rds\.{COMMERCIAL_DOMAIN}$|\.rds\..*{SOVEREIGN_DOMAIN}$")
"""Only a commercial host has a ``region``, because the bundle can't verify another partition's "global" endpoint."""
_CERTIFICATE: Final = re.compile(r"-----BEGIN CERTIFICATE-----([^-]+)")
_AUTHORITY_NAME: Final = re.compile(rb"Amazon RDS ([\w-]+) Root CA")


def verification(options: Mapping[str, Any]) -> dict[str, str]:
    """Return the libpq options that verify an RDS, Aurora, or RDS Proxy server. Other servers get no options.

    If ``sslmode`` is unset or ``require``, it becomes ``verify-full``. Other modes, and the user's own CA bundle, are
    kept. In a Region that the bundle lacks, libpq needs the user's own bundle, and refuses to connect without one.
    """
    given_hosts = str(options.get("host") or os.environ.get("PGHOST", "")).split(",")
    hosts = [host.removesuffix(".") for host in given_hosts]
    matches = [match for host in hosts if (match := _RDS_HOST.search(host.lower()))]
    mode = options.get("sslmode") or os.environ.get("PGSSLMODE") or "require"
    if len(matches) < len(hosts) or mode not in {"require", "verify-ca", "verify-full"}:
        return {}
    verifying = {"sslmode": "verify-full" if mode == "require" else mode}
    if hosts != given_hosts:  # libpq ignores case when it compares a host with a certificate, but not a final dot
        verifying["host"] = ",".join(hosts)
    has_own_bundle = options.get("sslrootcert") or os.environ.get("PGSSLROOTCERT")
    if not has_own_bundle and all(match["region"] in _regions() for match in matches):
        verifying["sslrootcert"] = str(BUNDLE)
    return verifying


@cache
def _regions() -> frozenset[str]:
    """Return the Regions whose CAs are in the bundle, plus "global", which Aurora global database endpoints use."""
    certificates = _CERTIFICATE.findall(BUNDLE.read_text(encoding="ascii"))
    decoded = b"".join(map(base64.b64decode, certificates))
    return frozenset({"global", *(name.decode() for name in _AUTHORITY_NAME.findall(decoded))})

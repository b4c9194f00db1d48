"""Loads a client's CA bundle only once. botocore reloads it for each connection, which is slower than a handshake."""

from __future__ import annotations

import threading
from contextlib import suppress
from pathlib import Path
from typing import Any

from claim_check.runtime import PerProcess


def read_ca_bundle_once(client: Any) -> None:
    """Make a new client's connections reuse the certificates already loaded into their shared TLS context.

    botocore still decides what to trust and verify. This function relies on private attributes of botocore. Lambda can
    update botocore at any time, and an update could remove those attributes. If they're missing, this function does
    nothing.
    """
    with suppress(AttributeError, LookupError, TypeError):
        http_session = client._endpoint.http_session  # noqa: SLF001 - botocore has no setting for it
        _skip_repeated_loads(http_session._manager.connection_pool_kw["ssl_context"])  # noqa: SLF001 - no public API
        new_context = http_session._get_ssl_context  # noqa: SLF001 - each proxy gets its own context

        def new_proxy_context(*arguments: object, **options: object) -> object:
            context = new_context(*arguments, **options)
            _skip_repeated_loads(context)
            return context

        http_session._get_ssl_context = new_proxy_context  # noqa: SLF001 - no public API


def _skip_repeated_loads(context: Any) -> None:
    load = context.load_verify_locations
    loaded_versions: set[object] = set()
    lock = PerProcess(threading.Lock)

    def load_if_changed(cafile: str | None = None, *other_sources: object, **options: object) -> None:
        if not cafile or any(other_sources) or options:
            load(cafile, *other_sources, **options)
            return
        status = Path(cafile).stat()
        version = (cafile, status.st_ino, status.st_size, status.st_ctime_ns, status.st_mtime_ns)
        with lock.get():
            if version not in loaded_versions:  # the bundle can be replaced while a worker is running
                load(cafile)
                loaded_versions.add(version)

    context.load_verify_locations = load_if_changed

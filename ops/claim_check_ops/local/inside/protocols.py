"""Lets MiniStack look up a service's protocol without importing botocore and parsing the whole service model.

MiniStack needs the protocol to set each response's content type. Loading it through botocore takes half a second.
"""

# ruff: noqa: SLF001 - MiniStack has neither types nor hooks, and its version is pinned

import gzip
import json
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

_KEY: Final = b'"metadata":'
_START_BYTES: Final = 4096


def metadata_of(service: str) -> dict[str, Any] | None:
    """Return the ``metadata`` object of a service's newest botocore model, or None if it isn't found.

    The object names the service's protocol, among other things. It comes near the top of ``service-2.json.gz``, so only
    the start of that file is read.
    """
    botocore = find_spec("botocore")
    if botocore is None or botocore.origin is None:
        return None
    descriptions = sorted((Path(botocore.origin).parent / "data" / service).glob("*/service-2.json.gz"))
    if not descriptions:
        return None
    with gzip.open(descriptions[-1]) as description:
        _, _, rest = description.read(_START_BYTES).partition(_KEY)
    try:
        metadata: dict[str, Any] = json.JSONDecoder().raw_decode(rest.decode(errors="replace").lstrip())[0]
    except ValueError:
        return None
    return metadata


def install(responses: Any) -> None:
    """Speed up the MiniStack emulator by making it read only the metadata of each botocore service model.

    This replaces the ``_service_model`` function in MiniStack's ``responses`` module. A module that has already
    imported that function by name still calls the slow version.
    """
    load_model = responses._service_model

    @cache
    def model_with_metadata(service: str) -> object:
        metadata = metadata_of(responses._BOTOCORE_NAME.get(service, service))
        return SimpleNamespace(metadata=metadata) if metadata else load_model(service)

    responses._service_model = model_with_metadata

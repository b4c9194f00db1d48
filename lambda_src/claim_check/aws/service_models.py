"""Loads botocore's description of a service without listing all the others, which shortens a cold start."""

from typing import Any

from botocore.exceptions import DataNotFoundError
from botocore.loaders import Loader, instance_cache


class ServiceModels(Loader):
    """A loader that scans botocore's 400+ service folders only if a model isn't found, rather than on every load."""

    def __init__(self, search_paths: list[str]) -> None:
        super().__init__(extra_search_paths=search_paths, include_default_search_paths=False)

    @instance_cache
    def load_service_model(self, service_name: str, type_name: str, api_version: str | None = None) -> Any:
        try:
            return _OneService(service_name, self.search_paths).load_service_model(service_name, type_name, api_version)
        except DataNotFoundError:
            return super().load_service_model(service_name, type_name, api_version)


class _OneService(Loader):
    def __init__(self, name: str, search_paths: list[str]) -> None:
        super().__init__(extra_search_paths=search_paths, include_default_search_paths=False)
        self._name = name

    def list_available_services(self, type_name: str) -> list[str]:  # noqa: ARG002 - botocore's signature
        return [self._name]

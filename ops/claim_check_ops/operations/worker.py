"""Prepares this process to run a deployed consumer outside Lambda."""

import os
import time
from collections.abc import Mapping
from typing import Final

from claim_check.settings import ConsumerSettings
from claim_check_ops.discovery.inventory import DeployedFunction

_MACHINE_PREFIXES: Final = ("AWS_", "PYTHON", "LD_")
_PROXY_VARIABLES: Final = ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY")
_LAMBDA_FOLDERS: Final = ("/var/task/", "/opt/")


def worker_settings(deployed: DeployedFunction | None, options: Mapping[str, str]) -> ConsumerSettings:
    """Parse this process's variables, then the consumer's, then ``options``. Local memory and disk budgets win."""
    budgets = map(ConsumerSettings.variable, ("memory_budget_bytes", "temp_budget_bytes"))
    own = {name: os.environ[name] for name in budgets if name in os.environ}
    return ConsumerSettings.from_environment(
        {**os.environ, **(deployed.variables if deployed else {}), **own, **options}
    )


def inherit_variables(function: DeployedFunction) -> set[str]:
    """Add the variables that the handler has in Lambda to this process, and return the names that were added."""
    copied = {
        name: value
        for name, value in function.variables.items()
        if name not in os.environ and not _describes_lambda(name, value)
    }
    os.environ.update(copied)
    if hasattr(time, "tzset"):  # otherwise, a copied TZ would take effect in the middle of a handler
        time.tzset()
    return set(copied)


def _describes_lambda(name: str, value: str) -> bool:
    configures_machine = name.startswith(_MACHINE_PREFIXES) or name == "TMPDIR"
    configures_network = name.upper() in _PROXY_VARIABLES
    # A certificate bundle that's missing here, for example, would break connections that work without it.
    is_only_in_lambda = value.startswith(_LAMBDA_FOLDERS) and not os.path.lexists(value)
    return configures_machine or configures_network or is_only_in_lambda

"""Uses Powertools to write JSON logs, and metrics in CloudWatch embedded metric format."""

import json
import logging
import os
import sys
import threading

from aws_lambda_powertools import Logger
from aws_lambda_powertools.metrics import EphemeralMetrics, MetricUnit
from aws_lambda_powertools.metrics.functions import is_metrics_disabled

from claim_check import telemetry as rules
from claim_check.metrics import METRIC_NAMESPACE
from claim_check.per_process import PerProcess
from claim_check.runtime import Runtime, is_in_log_handler
from claim_check.settings import TelemetrySettings
from claim_check.telemetry import Level
from claim_check.telemetry.gathered_metrics import output_lock


class PowertoolsTelemetry:
    """Implements `claim_check.telemetry.Telemetry` with Powertools. It's thread-safe and fork-safe."""

    def __init__(self, *, service: str, logger: Logger | None = None) -> None:
        """Set up logs and metrics."""
        self._service = service
        self._logger = logger or _logger_of(service)
        self._owns_logger = logger is None
        self._stays_enabled = False
        self._values = PerProcess(dict[str, float])
        self._lock = PerProcess(threading.Lock)

    def standard_logger(self) -> logging.Logger:
        """Return the standard library logger that `claim_check.Message.logger` writes to."""
        self._enable_again()
        return logging.getLogger(self._logger.name)

    def keep_logging(self) -> None:
        """Keep logging after ``dictConfig`` or ``fileConfig``, which disable every logger that they don't list."""
        self._stays_enabled = self._owns_logger

    def _enable_again(self) -> None:
        if self._stays_enabled:
            logging.getLogger(self._logger.name).disabled = False

    def log(self, level: Level, event: str, **fields: str | float | None) -> None:
        """Write one log line. Fields that aren't on the allowlist are dropped."""
        if getattr(logging, level.upper()) < self._logger.log_level:
            return
        if is_in_log_handler():  # the line would reach that handler, which would publish again
            return
        self._enable_again()
        getattr(self._logger, level)(rules.escaped(event), extra=rules.allowed(fields))

    def count(self, metric: str, value: float = 1) -> None:
        """Record a value for a metric, to be emitted by the next `flush`."""
        values = self._values.get()
        with self._lock.get():
            values[metric] = rules.combine(metric, values.get(metric), value)

    def flush(self) -> None:
        """Emit one value for each metric that was recorded since the last flush."""
        with self._lock.get():
            values = self._values.get().copy()
            self._values.get().clear()
        if not values or is_metrics_disabled():
            return
        metrics = EphemeralMetrics(namespace=METRIC_NAMESPACE, service=self._service)
        for name, value in values.items():
            metrics.add_metric(name=name, unit=MetricUnit(rules.unit_of(name)), value=value)
        document = metrics.serialize_metric_set()
        # Powertools' flush_metrics writes the newline separately, so another process's or thread's output could end up
        # on the same line, which CloudWatch can't parse.
        line = json.dumps(document, separators=(",", ":")) + "\n"
        with output_lock.get():
            print(line, end="", flush=True)  # noqa: T201 - CloudWatch reads metrics from standard output


class _Output(logging.StreamHandler):  # type: ignore[type-arg]  # the stream can be of any type
    """Holds `output_lock` only while it writes. Holding it while other handlers run could deadlock."""

    def handle(self, record: logging.LogRecord) -> bool:
        with output_lock.get():
            return super().handle(record)


def _logger_of(service: str) -> Logger:
    """Create a logger that honors ``POWERTOOLS_LOG_LEVEL``, which Powertools ignores if Lambda sets a level too."""
    logger = Logger(service=service, location=None, logger_handler=_Output(sys.stdout))
    level = logging.getLevelNamesMapping().get(os.environ.get("POWERTOOLS_LOG_LEVEL", "").upper())
    if level is not None:
        logging.getLogger(service).setLevel(level)
    if os.environ.get("AWS_LAMBDA_LOG_LEVEL") in {"DEBUG", "TRACE"}:
        for name in ("boto3", "botocore", "urllib3"):  # at that level, they log payloads, keys, and session tokens
            if logging.getLogger(name).level == logging.NOTSET:
                logging.getLogger(name).setLevel(logging.INFO)
    return logger


def default_runtime(settings: TelemetrySettings, name: str) -> Runtime:
    """Return the real clock, with logs and metrics for the service that the settings name, or else for ``name``."""
    return Runtime(telemetry=PowertoolsTelemetry(service=settings.service or name))


def consumer_runtime(given: Runtime | None, settings: TelemetrySettings, name: str) -> Runtime:
    """Return a runtime whose logs survive the application's logging configuration.

    A consumer's failures show only in its logs. A publisher raises its errors, and shares its program's output.
    """
    runtime = given or default_runtime(settings, name)
    runtime.telemetry.keep_logging()
    return runtime

"""Everything that the tests use from the benchmarks. The imports are lazy, so a test loads only what it names."""

# ruff: noqa: F401 - the tests import these names from here

lazy from benchmarks import child, large_tables
lazy from benchmarks.child import ROOT
lazy from benchmarks.contention import run
lazy from benchmarks.contention.instances import FORK, Setting
lazy from benchmarks.contention.run import drain
lazy from benchmarks.contention.workloads import CONTENDED, TABLE, WORKLOADS, Workload
lazy from benchmarks.far_database import FarDatabase
lazy from benchmarks.figure import BenchmarkError
lazy from benchmarks.figures import instructions, reading
lazy from benchmarks.figures.request_counts import RequestCounter
lazy from benchmarks.large_tables import (
    CONSUMER,
    TENANT,
    analyze,
    block_groups,
    empty,
    fill_inbox,
    fill_outbox,
    rows_read,
)
lazy from benchmarks.orders import order_event, order_json
lazy from benchmarks.pipeline import PRODUCER_SETTINGS, Pipeline
lazy from benchmarks.s3_server import WEED_VARIABLE, find_weed
lazy from benchmarks.stand import Stand
lazy from benchmarks.write_units import WriteUnits

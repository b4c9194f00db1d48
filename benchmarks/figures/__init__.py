"""The benchmarks, with one module for each group of related measurements.

Each module has a ``measure`` function, which takes the benchmark environment (a `benchmarks.stand.Stand`) and yields
the results.
"""

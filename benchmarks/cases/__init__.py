"""Both sides of each case in `benchmarks.figures.features`.

Each function runs in a new process, and takes the size of its input. It returns two rounds: this library's, and then
the other side's.
"""

"""scripts/bench.py offers every function that a module of this package lists in `CASES`."""

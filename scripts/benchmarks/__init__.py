"""The cases of scripts/bench.py, and the code that starts their processes."""

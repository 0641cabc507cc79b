"""Per-process values, for things that are unsafe to share across a fork: connections, threads and locks."""

import os
from collections.abc import Callable


class PerProcess[T]:
    """A value that is created again in each process.

    Forks are detected by pid, because uWSGI forks without calling Python's fork hooks.
    """

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        # A child keeps its parent's value too: finalizing it could close a connection that the parent uses.
        self._values = {os.getpid(): make()}

    def get(self) -> T:
        if (pid := os.getpid()) not in self._values:
            self._values.setdefault(pid, self._make())
        return self._values[pid]

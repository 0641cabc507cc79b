"""The receiver's deduplication store, which records handled runs and each task's highest fencing token."""

import threading
from collections import OrderedDict
from typing import Literal, Protocol

from ._run import Run

type Claim = Literal["done", "stale", "running", "new"]


class Store(Protocol):
    """Records which runs are in progress or done, so that a receiver can drop duplicates.

    Implement this on your database to share it between processes. The methods are called from threads, and may block.
    """

    def claim(self, run: Run) -> Claim:
        """Tries to claim the run for the caller. Must atomically return the first of these results that applies:

        - `done`: this `run.id` has succeeded.
        - `stale`: a run of the same namespace and task was claimed with a higher `generation` (fencing token).
        - `running`: another caller has claimed this run. A claim that outlives its process must expire.
        - `new`: the claim and the generation are now recorded.
        """

    def finish(self, run: Run, succeeded: bool) -> None:
        """Releases the claim. If the run did not succeed, a later `claim` must return `new` again."""


class MemoryStore:
    """Detects duplicate callbacks within one process.

    Remembers the latest `capacity` successful runs, and the highest generation (fencing token) of as many tasks, until
    the process ends.
    """

    def __init__(self, capacity: int = 100_000) -> None:
        if capacity < 1:
            raise ValueError("the capacity must be at least 1")
        self._capacity = capacity
        self._lock = threading.Lock()
        # Kept outside the bounded maps, so that a run in progress is never evicted.
        self._running: set[str] = set()
        self._done: OrderedDict[str, int] = OrderedDict()
        self._generations: OrderedDict[tuple[str, str], int] = OrderedDict()

    def claim(self, run: Run) -> Claim:
        task = (run.namespace, run.task)
        with self._lock:
            if run.id in self._done:
                return "done"
            if run.generation < self._generations.get(task, 0):
                return "stale"
            if run.id in self._running:
                return "running"
            # Record the generation (the fencing token) only for new runs. Its header is not signed, so a replay of a
            # known run could otherwise raise it, and the task's real callbacks would be refused as stale.
            self._remember(self._generations, task, run.generation)
            self._running.add(run.id)
            return "new"

    def finish(self, run: Run, succeeded: bool) -> None:
        with self._lock:
            self._running.discard(run.id)
            if succeeded:
                self._remember(self._done, run.id, 0)

    def _remember[K](self, entries: OrderedDict[K, int], key: K, value: int) -> None:
        entries[key] = value
        entries.move_to_end(key)
        if len(entries) > self._capacity:
            entries.popitem(last=False)

"""Calls the handler for as many runs of a batch as can finish before xcron's request times out.

`Batch` decides which runs start. `Workers` handles them on threads, and `run_on_loop` in asyncio tasks.
"""

import asyncio
import contextvars
import json
import math
import re
import threading
import time
from collections import deque
from collections.abc import Callable, Coroutine, Mapping, Sequence
from concurrent import futures
from typing import Any

from ._bridge import run_blocking
from ._handlers import Response
from ._run import Run, is_number
from ._tasks import start_task

# Fractions of the request's timeout. A run starts only if it is expected to finish within WORK_SHARE. At
# RESPONSE_SHARE, the response is sent even if handlers are still running.
WORK_SHARE, RESPONSE_SHARE = 0.8, 0.9
# The offset between the node's clock and ours is measured again after this long, in case either was adjusted.
OFFSET_SECS_MAX = 300
# How long a batch keeps a pool's thread or the event loop before other requests get their turn.
TURN_SECS = 0.01

# Handles one run. For threads, it blocks instead of suspending.
type HandleRun = Callable[[Run], Coroutine[Any, Any, Response]]


class Arrivals:
    """Estimates when xcron sent a request.

    The request may have waited for a free worker, and the node's clock may differ from ours. The smallest recent
    difference between the two times is taken as the clock offset.
    """

    def __init__(self) -> None:
        self._offset, self._measured_at = math.inf, -math.inf

    def sent_at(self, headers: Mapping[str, str]) -> float:
        """Returns the request's estimated send time, on the scale of `time.monotonic()`."""
        now, timestamp = time.monotonic(), headers.get("webhook-timestamp", "")
        if not is_number(timestamp, 15):
            return now
        offset = now - int(timestamp)
        if offset < self._offset or now - self._measured_at > OFFSET_SECS_MAX:
            self._offset, self._measured_at = offset, now
        # Allow one second, because the timestamp is truncated to whole seconds.
        return now - max(0, offset - self._offset - 1)


class Batch:
    """The runs of one request, and their progress. Threads may share it."""

    def __init__(self, runs: Sequence[Run], sent_at: float) -> None:
        header = runs[0].headers.get("xcron-timeout", "") if runs else ""
        timeout = float(header) if re.fullmatch(r"[0-9]{1,6}(\.[0-9]+)?", header) else math.inf
        self._work_until = sent_at + timeout * WORK_SHARE
        self._respond_at = sent_at + timeout * RESPONSE_SHARE

        self._runs = runs
        self._lock = threading.Lock()
        self.unstarted = deque(runs)
        self._running = 0
        self._succeeded: set[str] = set()
        self._slowest = 0.0
        # Done once no run is in progress, and no further one will start. Its waiters cannot cancel it.
        self.ended: futures.Future[None] = futures.Future()
        self.ended.set_running_or_notify_cancel()
        self._end_if_idle()

    def start_next(self) -> Run | None:
        """Returns the next run, if it is expected to finish in time. Its handler must be called with `attempt`."""
        with self._lock:
            if self.unstarted and time.monotonic() + self._slowest < self._work_until:
                self._running += 1
                return self.unstarted.popleft()
            self.unstarted.clear()
            self._end_if_idle()
            return None

    async def attempt(self, handle: HandleRun, run: Run) -> None:
        began = time.monotonic()
        succeeded = False
        try:
            succeeded = (await handle(run)).status == 200
        finally:
            with self._lock:
                if succeeded:
                    self._succeeded.add(run.id)
                self._slowest = max(self._slowest, time.monotonic() - began)
                self._running -= 1
                self._end_if_idle()

    def seconds_left(self) -> float | None:
        """How long the response may wait for handlers. `None` means that the request has no timeout."""
        return None if self._respond_at == math.inf else self._respond_at - time.monotonic()

    def finish(self) -> Response:
        """Starts no further run, and returns the response, which lists the runs that failed or are unfinished."""
        with self._lock:
            self.unstarted.clear()
            failed = [run.id for run in self._runs if run.id not in self._succeeded]
        return Response(200, json.dumps({"failed": failed}).encode())

    def _end_if_idle(self) -> None:
        if not self._running and not self.unstarted and not self.ended.done():
            self.ended.set_result(None)


class Workers:
    """Handles a batch on as many threads of a pool as it can keep busy.

    A worker that starts a run makes sure that one further worker is queued in the pool. So slow handlers spread over
    the whole pool, while quick ones are done before many threads have woken.
    """

    def __init__(self, batch: Batch, handle: HandleRun, pool: futures.Executor | None) -> None:
        self._batch, self._handle, self._pool = batch, handle, pool
        self._context = contextvars.copy_context()
        # Held while a worker is queued.
        self._queued = threading.Lock()

    def add(self) -> None:
        """Queues a worker, unless one is queued already."""
        if (pool := self._pool) and self._queued.acquire(blocking=False):
            pool.submit(self._take_turn)

    def work_here(self) -> None:
        """Makes the calling thread one of the workers, until no run is left to start."""
        while run := self._start_next():
            run_blocking(self._batch.attempt(self._handle, run))

    def _start_next(self) -> Run | None:
        run = self._batch.start_next()
        if self._batch.unstarted:
            try:
                self.add()
            except RuntimeError:
                # The pool has shut down, or the process can start no more threads. The present workers continue.
                self._pool = None
        return run

    def _take_turn(self) -> None:
        self._queued.release()
        turn_ends = time.monotonic() + TURN_SECS
        while run := self._start_next():
            self._context.copy().run(run_blocking, self._batch.attempt(self._handle, run))
            if self._pool and time.monotonic() > turn_ends:
                # The queued worker continues, behind the other requests that wait for the pool.
                return


async def run_on_loop(batch: Batch, handle: HandleRun, slots: asyncio.Semaphore) -> None:
    """Handles each run in an asyncio task, which holds one of the slots. Returns once the batch has ended."""
    turn_ends = time.monotonic() + TURN_SECS
    while batch.unstarted:
        await slots.acquire()
        if run := batch.start_next():
            start_task(batch.attempt(handle, run), slots)
        else:
            slots.release()

        if time.monotonic() > turn_ends:
            await asyncio.sleep(0)
            turn_ends = time.monotonic() + TURN_SECS
    await asyncio.wrap_future(batch.ended)

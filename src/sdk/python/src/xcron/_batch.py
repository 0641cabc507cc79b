"""Calls the handler for as many runs of a batch as can finish before xcron's request times out."""

import contextvars
import math
import re
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent import futures

from ._run import Run

# Fractions of the request's timeout. A run starts only if it is expected to finish within WORK_SHARE. At
# RESPONSE_SHARE, the response is sent even if handlers are still running.
WORK_SHARE, RESPONSE_SHARE = 0.8, 0.9
# The offset between the node's clock and ours is measured again after this long, in case either was adjusted.
OFFSET_SECS_MAX = 300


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
        if not re.fullmatch(r"[0-9]{1,15}", timestamp):
            return now
        offset = now - int(timestamp)
        if offset < self._offset or now - self._measured_at > OFFSET_SECS_MAX:
            self._offset, self._measured_at = offset, now
        # Allow one second, because the timestamp is truncated to whole seconds.
        return now - max(0, offset - self._offset - 1)


def run_batch(
    runs: Sequence[Run], handle: Callable[[Run], bool], sent_at: float, threads: int | None, *, are_timers: bool
) -> list[str]:
    """Handles the runs, and returns the ids of those that failed or did not finish in time.

    Without `threads`, handlers run in the calling thread, so a slow one delays the response. So does a slow timer,
    because a platform that freezes the process after its response would keep the timer's transaction open.
    """
    header = runs[0].headers.get("xcron-timeout", "") if runs else ""
    timeout = float(header) if re.fullmatch(r"[0-9]{1,6}(\.[0-9]+)?", header) else math.inf
    done: set[str] = set()
    slowest = 0.0

    def attempt(run: Run) -> None:
        nonlocal slowest
        began = time.monotonic()
        if began + slowest < sent_at + timeout * WORK_SHARE and handle(run):
            done.add(run.id)
        slowest = max(slowest, time.monotonic() - began)

    if threads is None:
        for run in runs:
            attempt(run)
    else:
        pool = futures.ThreadPoolExecutor(threads, "xcron-batch")
        attempts = [pool.submit(contextvars.copy_context().run, attempt, run) for run in runs]
        futures.wait(attempts, None if timeout == math.inf else sent_at + timeout * RESPONSE_SHARE - time.monotonic())
        pool.shutdown(wait=are_timers, cancel_futures=True)
    return [run.id for run in runs if run.id not in done]

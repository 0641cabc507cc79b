"""Prepares xcron for the timers of one URL: their flow's limit, and the task that calls `reconcile`.

A background thread normally repeats this setup. Serverless platforms freeze that thread, so any call that finds the
setup overdue does it instead.
"""

import logging
import math
import threading
import time
from dataclasses import replace
from datetime import timedelta

from ._cache import Cache
from ._client import Client
from ._errors import NoResponseError, NotSentError, RejectedError, UnknownOutcomeError, XcronError
from ._exchange import classify
from ._timer_tasks import TimerTasks
from .types import Flow

log = logging.getLogger("xcron")

# How many handlers a process runs at once by default. In a pool of five database connections, three handlers and the
# reserved slot still leave one for the application.
DEFAULT_CONCURRENCY = 3
# The background thread gets this long to do a setup that is due, before a request does it.
GRACE_SECS = 5


def is_final(error: XcronError) -> bool:
    """Whether xcron has refused a request that it would refuse again."""
    return isinstance(error, RejectedError) and error.problem["retry"] == "never"


class Setup:
    """What one process knows about the cluster, for the timers of one URL."""

    def __init__(self, tasks: TimerTasks, every: timedelta, concurrency: int | None) -> None:
        self.url = tasks.url
        self.limit = concurrency or DEFAULT_CONCURRENCY
        # While xcron is down, `schedule` only writes rows.
        self.is_down = False
        # Whether the latest setup has put the task that calls `reconcile`.
        self.has_reconciler = False
        # The handlers and options of the timers that xcron has accepted since the latest failure.
        self.accepted_options: Cache[bytes, bool] = Cache()

        self._tasks = tasks
        self._every = every
        self._concurrency = concurrency
        self._running = threading.Lock()
        self._due_at = -math.inf
        self._is_failing = False
        self._has_warned_of_limit = False

    def tasks(self, client: Client) -> TimerTasks:
        return replace(self._tasks, client=client)

    def mark_down(self, error: XcronError) -> None:
        if not self.is_down:
            log.warning("timers wait in the database until xcron takes them: %s", error)
        self.is_down = True
        self._due_at = time.monotonic()

    def run_if_due(self, client: Client) -> None:
        """Sets up in the background."""
        self._run_after(client, 0)

    def run_if_overdue(self, client: Client) -> None:
        """Sets up within a request, if the background thread has not. A failure does not fail the request."""
        error = self._run_after(client, GRACE_SECS)
        if isinstance(error, NotSentError | NoResponseError | UnknownOutcomeError):
            self.mark_down(error)

    def _run_after(self, client: Client, grace_secs: float) -> XcronError | None:
        if time.monotonic() < self._due_at + grace_secs or not self._running.acquire(blocking=False):
            return None

        try:
            self._run(client)
        except XcronError as error:
            log.log(logging.DEBUG if self._is_failing else logging.WARNING, "the setup of timers failed: %s", error)
            self._is_failing = True
            self.has_reconciler = False
            self.accepted_options = Cache()
            self._due_at = time.monotonic()
            if is_final(error):
                # xcron is up. `schedule` must contact it again, so that the application sees the refusal.
                self.is_down = False
            return error
        else:
            self._is_failing = False
            self._due_at = time.monotonic() + 2 * self._every.total_seconds()
            self.is_down = False
            return None
        finally:
            self._running.release()

    def _run(self, client: Client) -> None:
        flow = self._read(client)
        # On the test clock, the task of `reconcile` would add thousands of callbacks to each simulated day.
        if client.request("GET", "/v1/clock")["frozen"]:
            self.has_reconciler = False
            return

        if flow:
            self._set_limit(client, flow)
        self.tasks(client).put_reconciler(self._every)
        self.has_reconciler = True

    def _read(self, client: Client) -> Flow | None:
        """Learns the limit from the timers' flow. Returns `None` if reading it is not allowed."""
        try:
            flow = client.get_flow(self._tasks.flow)
        except XcronError as error:
            _, may_succeed_later, _ = classify(error)
            if may_succeed_later:
                raise
            self._warn_of_limit(error)
            return None

        option = None if flow.get("owner") else self._concurrency
        self.limit = option or flow["concurrency"] or DEFAULT_CONCURRENCY
        return flow

    def _set_limit(self, client: Client, flow: Flow) -> None:
        """Sets the option `concurrency` on the flow, unless `xcron apply` manages the flow."""
        if flow.get("owner") or self._concurrency in (None, flow["concurrency"]):
            return

        try:
            client.put_flow(flow["name"], concurrency=self._concurrency, rate=flow["rate"])
        except RejectedError as error:
            self._warn_of_limit(error)

    def _warn_of_limit(self, error: XcronError) -> None:
        if self._has_warned_of_limit:
            return

        self._has_warned_of_limit = True
        if self._concurrency is None:
            log.warning("the concurrency of timers could not be read from the flow %s: %s", self._tasks.flow, error)
        else:
            remedy = f"xcron flow set {self._tasks.flow} --concurrency {self._concurrency}"
            log.warning("the concurrency of timers could not be set (%s). Run: %s", error, remedy)

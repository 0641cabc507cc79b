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
# The label of the `reconcile` task that shows whether processes of release 0.4.0 still need the limit that they stored.
LIMIT_LABEL = "xcron-default-limit"
# The background thread gets this long to do a setup that is due, before a request does it.
GRACE_SECS = 5


def is_final(error: XcronError) -> bool:
    """Whether xcron has refused a request that it would refuse again."""
    return isinstance(error, RejectedError) and error.problem["retry"] == "never"


class Setup:
    """What one process knows about the cluster, for the timers of one URL."""

    def __init__(self, tasks: TimerTasks, every: timedelta, concurrency: int | None) -> None:
        self.url = tasks.url
        # `None` until the flow has been read.
        self.has_handler_flows: bool | None = None
        self.is_test_clock = False
        self.limit = concurrency or DEFAULT_CONCURRENCY
        # While xcron is down, `schedule` only writes rows.
        self.is_down = False
        # The timers' options that xcron has accepted since the latest setup.
        self.accepted_options: Cache[bytes, bool] = Cache()

        self._tasks = tasks
        self._every = every
        self._concurrency = concurrency
        self._running = threading.Lock()
        self._due_at = -math.inf
        self._is_failing = False
        self._has_warned_of_limit = False

    @property
    def keeps_flow_limited(self) -> bool:
        """Whether this setup is able to store the limit of the timers' flow."""
        return not self.is_test_clock and not self._has_warned_of_limit

    def tasks(self, client: Client) -> TimerTasks:
        """Returns access to tasks in the form that the cluster supports. Asks xcron if that is not known yet."""
        if self.has_handler_flows is None:
            self._read(client)
        return replace(self._tasks, client=client, has_handler_flows=bool(self.has_handler_flows))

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
            self.accepted_options = Cache()
            self._running.release()

    def _run(self, client: Client) -> None:
        flow = self._read(client)
        # On the test clock, the task of `reconcile` would add thousands of callbacks to each simulated day.
        self.is_test_clock = client.request("GET", "/v1/clock")["frozen"]
        if self.is_test_clock:
            return

        tasks = self.tasks(client)
        labels = {}
        if flow and tasks.has_handler_flows:
            self._set_limit(client, flow, self._concurrency or flow["concurrency"])
            labels[LIMIT_LABEL] = self._retire_default_limit(tasks, flow)
        elif flow:
            self._set_limit(client, flow, self._concurrency or flow["concurrency"] or DEFAULT_CONCURRENCY)

        tasks.put_reconciler(self._every, labels)

    def _read(self, client: Client) -> Flow | None:
        """Learns the protocol and the limit from the timers' flow. Returns `None` if reading it is not allowed."""
        try:
            flow = client.get_flow(self._tasks.flow)
        except XcronError as error:
            _, may_succeed_later, _ = classify(error)
            if may_succeed_later:
                raise
            self._warn_of_limit(error, self.limit)
            self.has_handler_flows = bool(self.has_handler_flows)
            return None

        option = None if flow.get("owner") else self._concurrency
        self.limit = option or flow["concurrency"] or DEFAULT_CONCURRENCY
        self.has_handler_flows = bool(flow.get("handler_flows"))
        return flow

    def _set_limit(self, client: Client, flow: Flow, concurrency: int | None) -> bool:
        """Sets the flow's concurrency, unless `xcron apply` manages the flow. Returns false if xcron refuses."""
        if flow.get("owner") or flow["concurrency"] == concurrency:
            return True

        try:
            client.put_flow(flow["name"], concurrency=concurrency, rate=flow["rate"])
        except RejectedError as error:
            self._warn_of_limit(error, concurrency)
            return False
        return True

    def _retire_default_limit(self, tasks: TimerTasks, flow: Flow) -> str:
        """Removes the limit that release 0.4.0 stored, once its processes are gone. Returns the label's next value.

        Those processes erase the label at each of their setups, so a label that has lasted shows that none is left.
        """
        task = tasks.get(tasks.reconciler_id)
        if task is None:
            return "none"

        label = (task.get("labels") or {}).get(LIMIT_LABEL)
        if label is None:
            return str(math.ceil(time.time() + 5 * self._every.total_seconds()))
        if not label.isdecimal() or int(label) > time.time():
            return label

        is_default = self._concurrency is None and flow["concurrency"] == DEFAULT_CONCURRENCY
        if is_default and not self._set_limit(tasks.client, flow, None):
            return label
        return "none"

    def _warn_of_limit(self, error: XcronError, concurrency: int | None) -> None:
        if self._has_warned_of_limit:
            return

        self._has_warned_of_limit = True
        option = f" --concurrency {concurrency}" if concurrency else ""
        remedy = f"xcron flow set {self._tasks.flow}{option}"
        log.warning("the concurrency of timers could not be set (%s). Run: %s", error, remedy)

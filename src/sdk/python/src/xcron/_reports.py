"""Sends the reports of long jobs to the origins that the user has listed."""

import logging
import re
import threading
import time
from collections.abc import Sequence

import httpx

from ._drivers import send
from ._errors import RejectedError, UnexpectedResponseError, XcronError
from ._exchange import Call, Effect, Settings, backoff
from ._run import Run
from .types import ReportRequest, ReportResponse

log = logging.getLogger("xcron")

TIMEOUT = 5.0
PAUSE_MAX = 10.0
PATHS_MAX = 4
# A report URL lasts for the job's timeout, at most a week, and a week more.
FINAL_REPORT_SECS_MAX = 14 * 24 * 3600


def report_path(run: Run) -> str:
    """The path of the run's report URL. The origin is dropped, because the signature does not cover it."""
    url = run.headers.get("xcron-report-url")
    if url is None:
        raise ValueError("this route runs long jobs: set callback.completion in the task")
    # Any other character could lead to another route.
    path = re.search(rf"/v1/reports/{re.escape(run.id)}\.[A-Za-z0-9._-]{{1,2048}}\Z", url)
    if not path or not run.id.isalnum():
        raise ValueError("xcron-report-url is not a report URL of this run")
    return path[0]


def _is_permanent(error: XcronError) -> bool:
    if isinstance(error, RejectedError):
        return error.problem["retry"] == "never"
    return isinstance(error, UnexpectedResponseError) and 400 <= error.status < 500 and error.status not in (408, 429)


class Origins:
    """The nodes that take reports. All jobs of a receiver share them."""

    def __init__(self, urls: Sequence[str], transport: httpx.BaseTransport) -> None:
        self._urls = urls
        self._transport = transport
        self._current = 0

    def send(self, path: str, report: ReportRequest, timeout: float) -> ReportResponse:
        """Tries each origin once. The error is permanent only if that of every origin is."""
        # As a read, it fails with its own cause rather than with an unknown outcome.
        call: Call[ReportResponse] = Call("POST", path, Effect.READ, report)
        first, errors = self._current, []
        for step in range(len(self._urls)):
            index = (first + step) % len(self._urls)
            settings = Settings([self._urls[index]], timeout=timeout, retries=0, max_response_bytes=64 << 10)
            try:
                response = send(self._transport, settings, call)
                if "cancel" not in response:
                    raise UnexpectedResponseError(200, b"not the response to a report")
            except XcronError as error:
                errors.append(error)
            else:
                self._current = index
                return response
        raise min(errors, key=_is_permanent)

    def close(self) -> None:
        self._transport.close()


class Reporter:
    """Reports one job, to the newest of its report URLs that xcron accepts."""

    def __init__(self, origins: Origins, run_id: str, path: str) -> None:
        self._origins, self._run_id = origins, run_id
        self._paths = [path]

    def redirect(self, path: str) -> None:
        """A repeated request has brought a new URL. The first is always kept, in case the later ones are forged."""
        first, *others = self._paths
        if path not in self._paths:
            self._paths = [first, *[*others, path][1 - PATHS_MAX :]]

    def _send(self, report: ReportRequest, timeout: float) -> ReportResponse:
        first, *others = self._paths
        for path in reversed(others):
            try:
                return self._origins.send(path, report, timeout)
            except XcronError as error:
                if not _is_permanent(error):
                    raise
        return self._origins.send(first, report, timeout)

    def heartbeat(self, report: ReportRequest, interval: float) -> ReportResponse | None:
        """Returns `None` if no node has accepted it."""
        try:
            # A node that hangs must leave time for the next one.
            return self._send(report, min(TIMEOUT, max(interval, 1)))
        except XcronError as error:
            log.warning("a heartbeat of run %s failed: %s", self._run_id, error)
            return None

    def finish(self, report: ReportRequest, give_up: threading.Event) -> None:
        """Repeats the final report until it is accepted, or refused for good."""
        deadline, retries = time.monotonic() + FINAL_REPORT_SECS_MAX, 0
        while True:
            try:
                if self._send(report, TIMEOUT).get("late"):
                    log.warning("run %s had already ended when its result arrived", self._run_id)
                return
            except XcronError as error:
                if _is_permanent(error) or time.monotonic() > deadline or give_up.is_set():
                    log.error("the result of run %s could not be reported: %s", self._run_id, error)
                    return
                log.warning("the result of run %s is not reported yet: %s", self._run_id, error)
                asked = min(getattr(error, "retry_after", None) or 0, PAUSE_MAX)
            give_up.wait(max(asked, backoff(retries, PAUSE_MAX)))
            retries += 1

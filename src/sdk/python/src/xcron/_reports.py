"""Sends the reports of long jobs to the xcron nodes that the user has listed in `Receiver(origins=...)`."""

import logging
import re
import threading
import time
import uuid
from collections.abc import Sequence

from ._drivers import send
from ._errors import NotSentError, RejectedError, UnexpectedResponseError, XcronError
from ._exchange import Call, Effect, Settings, backoff
from ._http import Transport
from ._process import PerProcess
from ._run import Run
from .types import OutputUpdate, ReportRequest, ReportResponse

log = logging.getLogger("xcron")

# The longest time between the starts of two report attempts, so that after a failover the new leader node hears from
# the job before declaring it lost.
RETRY_INTERVAL_MAX = 5.0
# The timeout of one report. Leaves one second of RETRY_INTERVAL_MAX for the pause after a heartbeat.
TIMEOUT = 4.0
# The seconds without a report after which xcron counts the job as dead, unless its task sets another limit.
DECLARED_HEARTBEAT = {"xcron-job-heartbeat": "60"}
PATHS_MAX = 4
OUTPUT_TIMEOUT = 3.0
# The most updates of live output in flight. They share the pool's 100 connections with heartbeats, which must not wait.
OUTPUT_REQUESTS_MAX = 16
# How long a report is retried. A report URL expires a week after the job's timeout, which is at most a week.
RETRY_SECS_MAX = 14 * 24 * 3600


def report_path(run: Run) -> str:
    """The path of the run's report URL. The origin is dropped, because the signature does not cover it."""
    url = run.headers.get("xcron-report-url")
    if url is None:
        raise ValueError("this route runs long jobs: set callback.completion in the task")
    # Restrict the characters, so that a forged URL cannot send reports to another API route.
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

    def __init__(self, urls: Sequence[str], transport: PerProcess[Transport]) -> None:
        self._urls = urls
        self._transport = transport
        self._current = 0
        # Live output fails over separately, so that its failures do not move the heartbeats to another node.
        self._output_origin = 0
        self._output_permits = threading.Semaphore(OUTPUT_REQUESTS_MAX)

    def send(self, path: str, report: ReportRequest, timeout: float) -> ReportResponse:
        """Tries each origin once, until one accepts the report.

        The error is permanent only if every origin failed permanently.
        """
        first, errors = self._current, []
        for step in range(len(self._urls)):
            index = (first + step) % len(self._urls)
            settings = Settings([self._urls[index]], timeout=timeout, retries=0, max_response_bytes=64 << 10)
            try:
                response = self._post(settings, path, report)
                if "cancel" not in response:
                    raise UnexpectedResponseError(200, b"not the response to a report")
            except XcronError as error:
                errors.append(error)
            else:
                self._current = index
                return response
        raise min(errors, key=_is_permanent)

    def _post(self, settings: Settings, path: str, report: ReportRequest) -> ReportResponse:
        # Mark this POST as a read, so that `send` raises the actual error instead of wrapping it in
        # UnknownOutcomeError, as it does for a write that may have been applied.
        call: Call[ReportResponse] = Call("POST", path, Effect.READ, report, headers=DECLARED_HEARTBEAT)
        return send(self._transport.get(), settings, call)

    def send_output(self, path: str, update: OutputUpdate) -> None:
        """Sends live output to one origin. After a failure, the next update goes to the next origin."""
        if not self._output_permits.acquire(timeout=OUTPUT_TIMEOUT):
            raise NotSentError("too many updates are in flight")

        index = self._output_origin
        settings = Settings([self._urls[index]], timeout=OUTPUT_TIMEOUT, retries=0, max_response_bytes=64 << 10)
        try:
            send(self._transport.get(), settings, Call("POST", f"{path}/output", Effect.READ, update))
        except XcronError:
            self._output_origin = (index + 1) % len(self._urls)
            raise
        finally:
            self._output_permits.release()

    def close(self) -> None:
        self._transport.get().close()


class Reporter:
    """Reports one execution of a job, to the newest of its report URLs that xcron accepts."""

    def __init__(self, origins: Origins, run_id: str, path: str) -> None:
        self._origins, self._run_id = origins, run_id
        self._paths = [path]
        self._accepted_path = path
        self._claimant = uuid.uuid4().hex

    def redirect(self, path: str) -> None:
        """Adds the report URL of a repeated callback. The first URL is always kept, in case later ones are forged."""
        first, *others = self._paths
        if path not in self._paths:
            self._paths = [first, *[*others, path][1 - PATHS_MAX :]]

    def _send(self, report: ReportRequest, timeout: float) -> ReportResponse:
        report = {**report, "claimant": self._claimant}
        first, *others = self._paths
        for path in reversed(others):
            try:
                return self._send_to(path, report, timeout)
            except XcronError as error:
                if not _is_permanent(error):
                    raise
        return self._send_to(first, report, timeout)

    def _send_to(self, path: str, report: ReportRequest, timeout: float) -> ReportResponse:
        response = self._origins.send(path, report, timeout)
        self._accepted_path = path
        return response

    def send_output(self, update: OutputUpdate) -> None:
        """Sends live output once, to the report URL that xcron accepted last."""
        self._origins.send_output(self._accepted_path, {**update, "claimant": self._claimant})

    def heartbeat(self, report: ReportRequest, interval: float) -> ReportResponse | None:
        """Sends one heartbeat, and returns the response. `None` means that the heartbeat must be sent again."""
        paths = self._paths
        try:
            # Use a short timeout, so that there is time to try the next node if this one hangs.
            response = self._send(report, min(TIMEOUT, max(interval, 1)))
        except XcronError as error:
            log.warning("a heartbeat of run %s failed: %s", self._run_id, error)
            return None
        # Ignore the response if the report URL has changed meanwhile, because it concerns an earlier attempt.
        return response if paths is self._paths else None

    def deliver(self, report: ReportRequest, give_up: threading.Event) -> ReportResponse | None:
        """Sends a claim (the request for the sole right to run the job) or a final report, until a node accepts it.

        Returns `None` if the report is permanently refused, if `give_up` is set, or if the time for retries runs out.
        """
        what = "claim" if report["status"] == "running" else "result"
        deadline, retries = time.monotonic() + RETRY_SECS_MAX, 0
        while True:
            latest = time.monotonic() + RETRY_INTERVAL_MAX
            try:
                response = self._send(report, TIMEOUT)
            except XcronError as error:
                if _is_permanent(error) or time.monotonic() > deadline or give_up.is_set():
                    log.error("the %s of run %s could not be reported: %s", what, self._run_id, error)
                    return None
                log.warning("the %s of run %s is not reported yet: %s", what, self._run_id, error)
                pause = max(getattr(error, "retry_after", None) or 0, backoff(retries, RETRY_INTERVAL_MAX))
            else:
                if response.get("late"):
                    log.warning("run %s had already ended when its %s arrived", self._run_id, what)
                return response
            give_up.wait(min(pause, latest - time.monotonic()))
            retries += 1

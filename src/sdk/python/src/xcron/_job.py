"""A long job as its handler sees it: heartbeats, progress and cancellation."""

import os
import re
import socket
import threading
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from ._errors import JobCancelledError
from ._output import JobOutput
from ._reports import Reporter
from ._run import Run
from .types import ReportRequest

MESSAGE_BYTES_MAX = 1 << 10
# A long stack trace keeps this much of its start and of its end.
TRACE_END_BYTES = 4000
# The longest interval between heartbeats. Kept short, because only their responses tell a job of its cancellation.
INTERVAL_MAX = 10.0
# The interval between progress reports. A node stores at most one heartbeat a second, so more would be wasted.
PROGRESS_INTERVAL = 1.0


def clip(text: str, size: int, *, keep_end: bool = False) -> str:
    """Truncates text to `size` bytes of UTF-8, because xcron rejects a whole report if one text is too long."""
    data = text.encode(errors="replace")
    return (data[-size:] if keep_end else data[:size]).decode(errors="ignore")


def instance() -> str:
    return f"Instance: {socket.gethostname()} (pid {os.getpid()})"


def failure_report(reason: str | BaseException) -> ReportRequest:
    """Builds a failed job's final report. The host and pid come last, because alerts quote the end of the output."""
    if isinstance(reason, str):
        return {"status": "failed", "message": reason, "output": instance()}
    message = f"{type(reason).__name__}: {reason}"
    root = error = traceback.TracebackException.from_exception(reason)
    while cause := root.__cause__ or (None if root.__suppress_context__ else root.__context__):
        root = cause
    if root is not error:
        message = f"{clip(message, MESSAGE_BYTES_MAX // 2)} (caused by {''.join(root.format_exception_only()).strip()})"
    trace = "".join(error.format())
    if len(trace.encode(errors="replace")) > 2 * TRACE_END_BYTES:
        trace = f"{clip(trace, TRACE_END_BYTES)}\n...\n{clip(trace, TRACE_END_BYTES, keep_end=True)}"
    return {"status": "failed", "message": clip(message, MESSAGE_BYTES_MAX), "output": trace + instance()}


class Heartbeats:
    """Sends a job's heartbeats from a thread, so that they go on while its handler blocks."""

    def __init__(self, reporter: Reporter | None = None, limit: str = "", require_progress: bool = False) -> None:
        """`limit` is the `xcron-job-heartbeat` header: the most seconds that may pass between two reports."""
        self.reporter = reporter
        self.output = JobOutput(reporter)
        self.cancelled = threading.Event()
        self.has_won = self.saw_cancel = False
        # Set once the heartbeats have ended.
        self.stopped = threading.Event()
        self.fence: int | None = None
        self.latest: ReportRequest = {"status": "running"}
        self._interval = min(int(limit) / 3, INTERVAL_MAX) if re.fullmatch(r"[1-9][0-9]{0,8}", limit) else INTERVAL_MAX
        self._changed = threading.Condition()
        self._has_update = self._has_ended = self._is_abandoned = False
        # Only the task can say how often progress is due.
        self._require_progress, self.has_progressed = require_progress and bool(limit), False
        # The number of open `with job.heartbeat()` blocks.
        self._blocks = 0

    def running_report(self) -> ReportRequest:
        """Builds a heartbeat.

        The default message names this host and pid, because a killed job sends no final report that would identify
        them.
        """
        return {"message": instance(), **self.latest}

    def update(self, report: ReportRequest, blocks: int = 0) -> None:
        with self._changed:
            self._blocks += blocks
            self.latest = self.latest | report
            self._has_update = True
            self._changed.notify()

    def end(self, *, abandon: bool = False) -> None:
        """Stops the heartbeats and the live output.

        With `abandon`, the heartbeat thread also reports the job as failed and in doubt (its work may or may not be
        done). That thread is reused, because no new one can start while Python exits.
        """
        self.output.end()
        with self._changed:
            self._is_abandoned = abandon and not self._has_ended
            self._has_ended = True
            self._changed.notify()

    def send_until_ended(self) -> None:
        """Sends heartbeats until the job ends, and applies any cancellation or fencing token in the responses."""
        assert self.reporter
        shortest = min(PROGRESS_INTERVAL, self._interval)
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._has_ended, shortest)
                self._changed.wait_for(lambda: self._has_ended or self._has_update, self._interval - shortest)
                if self._has_ended:
                    break
                must_progress = self._require_progress and self.has_progressed and not self._blocks
                if must_progress and not self._has_update and not self.cancelled.is_set():
                    continue
                report, self._has_update = self.running_report(), False
            response = self.reporter.heartbeat(report, self._interval)
            if response is None:
                # Flag an update, so that the heartbeat is retried before the usual interval has passed.
                self.update({"status": "running"})
            elif response["cancel"]:
                self.cancelled.set()
            else:
                self.fence = response.get("fence", self.fence)
        if self._is_abandoned:
            message = "the receiver shut down while the job was running"
            report = self.output.added_to(failure_report(message))
            self.reporter.deliver(report | {"in_doubt": True}, self.cancelled)
        self.stopped.set()


@dataclass(frozen=True, kw_only=True)
class Job(Run):
    """A long job: a run that continues after the HTTP response. A `Job` constructed in a unit test sends no reports.

    The task must set `callback.completion`. A string that the handler returns ends the job's output.

    Heartbeats come from a background thread, so xcron notices a hanging handler only at `completion.timeout`, unless
    the receiver has `require_progress`. A cancellation arrives with the next heartbeat, and cancels an `async` handler
    directly. Heartbeats continue until the handler ends.
    """

    _heartbeats: Heartbeats = field(default_factory=Heartbeats, repr=False, compare=False)

    def _append_output(self, text: str) -> None:
        self._heartbeats.output.append(text)

    @contextmanager
    def heartbeat(self) -> Iterator[None]:
        """Keeps heartbeats going during a `with` block that cannot call `progress`.

        This is needed only with `Receiver(require_progress=True)`, which otherwise stops the heartbeats of a job that
        has stopped calling `progress`.
        """
        self.raise_if_cancelled()
        self._heartbeats.update({"status": "running"}, blocks=1)
        try:
            yield
        finally:
            self._heartbeats.update({"status": "running"}, blocks=-1)

    def progress(self, fraction: float | None = None, message: str | None = None) -> None:
        """Reports how much is done, from 0 to 1, in the background. Raises `JobCancelledError` after a cancel."""
        report: ReportRequest = {"status": "running"}
        if fraction is not None:
            if not 0 <= fraction <= 1:
                raise ValueError(f"progress must be from 0 to 1, not {fraction}")
            report["progress"] = float(fraction)
        if message is not None:
            report["message"] = clip(message, MESSAGE_BYTES_MAX)
        self.raise_if_cancelled()
        self._heartbeats.has_progressed = True
        self._heartbeats.update(report)

    @property
    def fence(self) -> int | None:
        """A fencing token that increases each time a receiver claims (gets the sole right to run) a job of this task.

        `None` in a test call, which claims nothing.
        """
        return self._heartbeats.fence

    @property
    def cancelled(self) -> bool:
        """Whether the job should stop.

        Once this has returned true, the job fails even if its handler returns normally.
        """
        if is_cancelled := self._heartbeats.cancelled.is_set():
            self._heartbeats.saw_cancel = True
        return is_cancelled

    def raise_if_cancelled(self) -> None:
        """Raises `JobCancelledError` if the job should stop."""
        self.sleep(0)

    def sleep(self, seconds: float) -> None:
        """Like `time.sleep`, but raises `JobCancelledError` as soon as the job should stop."""
        if self._heartbeats.cancelled.wait(seconds) and self.cancelled:
            raise JobCancelledError(f"run {self.id} was cancelled, or has timed out")

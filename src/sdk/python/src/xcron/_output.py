"""What a long job writes with `log`: a bounded buffer, and the thread that shows it in xcron while the job runs."""

import logging
import os
import threading
import time

from ._errors import RejectedError, UnexpectedResponseError
from ._reports import Reporter
from .types import OutputUpdate, ReportRequest

log = logging.getLogger("xcron")

OUTPUT_BYTES_MAX = 16 << 10
CUT_MARK = b"[earlier output omitted]\n"
# The wait before the first update. A shorter job sends its output only in its final report.
FIRST_PAUSE_SECS = 1.0
PAUSE_SECS = 3.0
# Unchanged output is sent again at this age, because a node keeps it in memory and a failover loses it.
RESEND_SECS = 9.0
# The wait after a 4xx response, which an immediate repeat would get again.
REFUSED_PAUSE_SECS = 60.0


def tail(data: bytes | bytearray) -> str:
    """Returns as much of the end of UTF-8 text as a node accepts, with a mark if the start was cut."""
    if len(data) <= OUTPUT_BYTES_MAX:
        return data.decode()

    start = len(data) - OUTPUT_BYTES_MAX + len(CUT_MARK)
    # Cut between lines if possible, because a node cannot redact half a secret.
    line_feed = data.find(b"\n", start - 1, -1)
    if line_feed >= 0:
        start = line_feed + 1

    return (CUT_MARK + data[start:]).decode(errors="ignore")


class JobOutput:
    """The end of a job's output. Updates have their own thread, so that a slow node cannot delay a heartbeat."""

    def __init__(self, reporter: Reporter | None) -> None:
        self._reporter = reporter
        self._pid = os.getpid()
        self._lock = threading.Lock()
        self._ended = threading.Event()
        self._data = bytearray()
        self._lines = 0
        self._is_sending = False

    def append(self, text: str) -> None:
        # A forked child would overwrite its parent's output, and may have inherited the lock in a locked state.
        if os.getpid() != self._pid:
            return

        line = text.removesuffix("\n").encode(errors="replace") + b"\n"
        with self._lock:
            self._lines += line.count(b"\n")
            self._data += line
            # Keep one byte too many, from which `tail` sees that the start is missing.
            del self._data[: -OUTPUT_BYTES_MAX - 1]

            if self._reporter and not self._is_sending:
                threading.Thread(target=self._send_until_ended, name="xcron-output", daemon=True).start()
                self._is_sending = True

    def end(self) -> None:
        """Stops the updates, without waiting for one that is in flight."""
        self._ended.set()

    def added_to(self, report: ReportRequest) -> ReportRequest:
        """Returns a final report with the logged lines before its own output, so that the lines are cut first."""
        own = report.get("output") or ""
        with self._lock:
            data = self._data + own.encode(errors="replace")

        if not data:
            return report
        return {**report, "output": tail(data)}

    def _send_until_ended(self) -> None:
        assert self._reporter
        pause = FIRST_PAUSE_SECS
        sent: OutputUpdate | None = None
        resend_at = 0.0

        while not self._ended.wait(pause):
            pause = PAUSE_SECS
            with self._lock:
                update: OutputUpdate = {"output": tail(self._data), "lines": self._lines}
            if update == sent and time.monotonic() < resend_at:
                continue

            try:
                self._reporter.send_output(update)
            except Exception as error:
                log.debug("live output was not sent: %s", error)
                if isinstance(error, RejectedError | UnexpectedResponseError) and 400 <= error.status < 500:
                    pause = REFUSED_PAUSE_SECS
            else:
                sent = update
                resend_at = time.monotonic() + RESEND_SECS

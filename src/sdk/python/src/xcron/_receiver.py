"""Handles xcron's callbacks, independently of any web framework.

Verifies signatures, drops duplicates and callbacks from a former leader, unpacks batches, and runs long jobs.
"""

import asyncio
import atexit
import contextvars
import enum
import inspect
import logging
import os
import threading
import time
import weakref
from collections.abc import Awaitable, Callable, Mapping, Sequence
from concurrent import futures
from contextlib import suppress
from dataclasses import replace
from datetime import timedelta
from functools import partial
from typing import Final, Self

import httpx

from ._batch import Arrivals, Batch, HandleRun, Workers, run_on_loop
from ._bridge import loop_context, run_blocking
from ._drivers import tls_context, transports
from ._errors import DatabaseSetupError, JobCancelledError, SignatureError, XcronError
from ._exchange import parse_endpoints
from ._handlers import (
    DONE,
    NO_TIMER,
    BusyError,
    ErrorResponse,
    KeyLockedError,
    Loop,
    Response,
    resolve,
    resolve_on_loop,
    respond,
)
from ._job import Heartbeats, Job, clip, failure_report
from ._process import PerProcess
from ._reports import Origins, Reporter, report_path
from ._run import TEST_ID_PREFIX, Run, read_runs
from ._signature import TOLERANCE, check, parse_secrets
from ._store import MemoryStore, Store
from ._tasks import LoopSlots, start_task
from .types import ReportRequest

log = logging.getLogger("xcron")

# The size of the largest request body that xcron sends: a full batch.
BODY_BYTES_MAX = 4 << 20
# How long the HTTP response to a job's callback waits for the job's claim (its request to xcron for the sole right to
# run). If the claim is refused in that time, the response is an error, which shows in the run's history.
CLAIM_WAIT_SECS_MAX = 1.0
# Time limit for each of two shutdown steps: waiting for cancelled handlers to stop, and sending their reports.
STOP_SECS_MAX = 5.0
# How long jobs may keep running at exit. With twice STOP_SECS_MAX added, shutdown fits into the 30 seconds that
# gunicorn and Kubernetes allow.
GRACE_SECS = 10.0
# The threads of a process that help a threaded WSGI server with its batches. Each may hold a database connection.
HELPER_THREADS_MAX = 16

type Handler = Callable[[Run], object]
type JobHandler = Callable[[Job], object]


class Unsigned(enum.Enum):
    UNSIGNED = enum.auto()


UNSIGNED: Final = Unsigned.UNSIGNED
"""In place of a secret: accept callbacks from anyone who can reach the receiver."""


_ACCEPTED = respond(202, "accepted")
# 409 makes xcron retry. So would 429 and 503, but they also make xcron slow down the callbacks of other tasks to this
# receiver.
_KNOWN = {
    "done": respond(200, "already done"),
    "running": respond(409, "the run is still in progress"),
    "stale": respond(409, "a newer generation has taken over the task"),
}


def _serves_timers(handler: Handler) -> bool:
    return getattr(handler, "xcron_deduplicates", None) is True


def _is_single(runs: Sequence[Run]) -> bool:
    return len(runs) == 1 and "xcron-batch" not in runs[0].headers


def _failure(error: Exception, is_timer: bool = False) -> Response:
    # Respond with the message only for the SDK's own exceptions. Other messages may hold secrets, and are in the log.
    is_own = type(error) in (XcronError, DatabaseSetupError, ErrorResponse)
    if is_timer and not is_own:
        # Send only the first line: alerts quote this response, and drivers put a statement's values on later lines.
        return respond(500, clip(f"{type(error).__name__}: {error}".splitlines()[0], 256))
    return respond(500, str(error) if is_own else type(error).__name__)


def _work(handler: JobHandler, job: Job, loop: Loop) -> ReportRequest:
    """Runs the handler with heartbeats, and returns the final report."""
    try:
        job.raise_if_cancelled()
        threading.Thread(target=job._heartbeats.send_until_ended, name="xcron-heartbeat", daemon=True).start()
        output = resolve(handler(job), loop, lambda: job.cancelled)
        if job._heartbeats.saw_cancel:
            # The handler may have returned early, so reporting success could make xcron mark the failed run as resolved
            # although its work is not done.
            return failure_report("returned after it was cancelled")
        if isinstance(output, str):
            return {"status": "succeeded", "output": output}
    except JobCancelledError, asyncio.CancelledError, futures.CancelledError:
        return failure_report("cancelled")
    except BaseException as error:  # Even `sys.exit()` must be reported.
        log.exception("run %s of task %s failed", job.id, job.task)
        return failure_report(error)
    return {"status": "succeeded"}


class Receiver:
    """Calls handlers for authentic callbacks, once for each run. One receiver can serve many routes.

    Handlers may be `async`. One fails if it raises, or returns a status of 400 or more. The response then has only the
    exception's class, and the logger `xcron` gets the rest. A request gets 400 if it is not a callback, 413 if it
    exceeds 4 MiB, and 429 if it is a job beyond `max_jobs`.

    In a framework without decorators, pass the headers and the raw body to `handle` or `start_job`, or their `_async`
    forms, and send back the result's `status`, `headers` and `body`. They catch the handler's exception, so begin and
    commit a transaction inside the handler. In a batch, `run.body` is serialized again, which can round numbers.
    """

    def __init__(
        self,
        secret: str | Sequence[str] | Unsigned,
        *,
        origins: str | Sequence[str] | None = None,
        store: Store | None = None,
        tolerance: timedelta = TOLERANCE,
        max_jobs: int = 100,
        max_threads: int = 64,
        batch_concurrency: int | None = None,
        ca_file: str | os.PathLike[str] | None = None,
        transport: httpx.BaseTransport | None = None,
        require_progress: bool = False,
    ) -> None:
        """Creates a receiver.

        - `secret` is the output of `xcron secret URL`, or several, or `xcron.UNSIGNED` to accept anyone.
        - `origins` are the nodes that long jobs report to. `ca_file` and `transport` apply to those reports. The
          origins in a request are ignored, because they are not signed.
        - `store` remembers runs, by default 100,000 in memory. Across processes and restarts, use a `SqlStore`.
        - `tolerance` is how far a signature's time may be from now.
        - `max_threads` limits the callbacks that `handle_async` handles at once. The runs of a batch are handled
          concurrently, within the same limit.
        - `batch_concurrency` gives each batch its own limit of concurrent runs instead, and makes `handle` use that
          many worker threads. With 0, the runs are handled in order, and `handle` keeps them on the request's thread.
        - With `require_progress`, a job that has called `progress` must keep calling it, so that xcron notices a hang.
        """
        if max_jobs < 1 or max_threads < 1 or (batch_concurrency or 0) < 0 or tolerance <= timedelta(0):
            raise ValueError("max_jobs, max_threads and tolerance must be positive, and batch_concurrency at least 0")
        self._keys = None if isinstance(secret, Unsigned) else parse_secrets(secret)
        self._origins = None
        if origins is not None:
            urls = parse_endpoints(origins)
            self._origins = Origins(urls, transports(transport, lambda: tls_context(urls, ca_file)))
        self._store = MemoryStore() if store is None else store
        self._tolerance, self._max_jobs, self._require_progress = tolerance, max_jobs, require_progress
        # Use a separate pool. In the event loop's default pool, threads that wait for handlers could take all the
        # threads that those handlers need.
        self._pool = PerProcess(lambda: futures.ThreadPoolExecutor(max_threads, "xcron-callback"))
        self._helpers = PerProcess(
            lambda: futures.ThreadPoolExecutor(min(max_threads, HELPER_THREADS_MAX), "xcron-helper")
        )
        self._slots = LoopSlots(max_threads)
        self._batch_concurrency, self._arrivals = batch_concurrency, Arrivals()
        self._changed = threading.Condition()
        # `_running` holds the jobs that are asking xcron for the right to run, or are running, by run id. `_unreported`
        # counts the started jobs that have not finished sending their final report.
        self._running: dict[str, Heartbeats] = {}
        self._unreported = 0
        self._is_closing = False
        self._give_up = threading.Event()

    def handle(
        self,
        handler: Handler,
        headers: Mapping[str, str],
        body: bytes,
        *,
        test_calls: bool = False,
        any_thread: bool = False,
    ) -> Response:
        """Calls `handler` for the callback, or for each run of a batch.

        If the handler raises, xcron retries that run.

        Test calls (requests that a user sends through xcron to try out the receiver) reach the handler only with
        `test_calls`.

        Pass `any_thread` if the handler is thread-safe, and needs nothing from the request's thread. Up to 16 threads
        of the process then help this one with a batch. Otherwise a batch uses threads only with `batch_concurrency`.
        """
        runs = self._read(headers, body)
        if isinstance(runs, Response):
            return runs
        sent_at = self._arrivals.sent_at(runs[0].headers if runs else {})
        handle = self._on_thread(handler, None, test_calls)
        if _is_single(runs):
            return run_blocking(self._handle_single(handler, handle, runs[0]))

        batch = Batch(runs, sent_at)
        if self._batch_concurrency:
            return self._handle_in_own_pool(handler, handle, batch)

        # Timers have a limit for the whole process, and those beyond it would fail.
        has_helpers = any_thread and self._batch_concurrency is None and not _serves_timers(handler)
        try:
            Workers(batch, handle, self._helpers.get() if has_helpers else None).work_here()
            futures.wait([batch.ended], batch.seconds_left())
        finally:
            response = batch.finish()
        return response

    async def handle_async(
        self, handler: Handler, headers: Mapping[str, str], body: bytes, *, test_calls: bool = False
    ) -> Response:
        """Like `handle`. An `async` handler runs on this event loop, and any other in a thread."""
        runs = self._read(headers, body)
        if isinstance(runs, Response):
            return runs
        sent_at = self._arrivals.sent_at(runs[0].headers if runs else {})

        # A thread is needed unless nothing can block the event loop, and any store but the one in memory may.
        is_async = inspect.iscoroutinefunction(handler) and not _serves_timers(handler)
        is_on_loop = is_async and type(self._store) is MemoryStore
        handle: HandleRun
        if is_on_loop:
            handle = partial(self._run, handler, resolve_on_loop, test_calls)
        else:
            handle = self._on_thread(handler, asyncio.get_running_loop(), test_calls)

        if not _is_single(runs):
            return await self._handle_batch_async(handler, handle, Batch(runs, sent_at), is_on_loop)

        slots = self._slots.get()
        if not is_on_loop:
            async with slots:
                return await self._in_thread(lambda: run_blocking(self._handle_single(handler, handle, runs[0])))

        await slots.acquire()
        task = start_task(handle(runs[0]), slots)
        return task.result() if task.done() else await asyncio.shield(task)

    def start_job(
        self, handler: JobHandler, headers: Mapping[str, str], body: bytes, *, test_calls: bool = False
    ) -> Response:
        """Asks xcron for the sole right to run the job, starts `handler` in a thread if granted, and returns 202.

        The handler's result or exception becomes the final report. Test calls reach the handler only with `test_calls`;
        the response then waits for the handler, and nothing is reported.
        """
        return self._start_job(handler, headers, body, None, test_calls)

    async def start_job_async(
        self, handler: JobHandler, headers: Mapping[str, str], body: bytes, *, test_calls: bool = False
    ) -> Response:
        """Like `start_job`. An `async` handler runs on this event loop, and is cancelled with its run."""
        loop = asyncio.get_running_loop()
        return await self._in_thread(lambda: self._start_job(handler, headers, body, loop, test_calls))

    def close(self, timeout: float | None = 30) -> bool:
        """Refuses new jobs, and returns whether all running jobs finished and reported within `timeout` seconds.

        Remaining jobs are cancelled, and reported as failed unless they finish. This method is called automatically
        when Python exits, with 10 seconds. On an event loop, call it through `asyncio.to_thread`.
        """
        with self._changed:
            self._is_closing = True
            _WITH_JOBS.get().discard(self)
            is_idle = self._changed.wait_for(lambda: not self._unreported, timeout)
            for heartbeats in self._running.values():
                heartbeats.cancelled.set()
            self._give_up.set()
            self._changed.wait_for(lambda: not self._running, STOP_SECS_MAX)
            left = list(self._running.values())
        deadline = time.monotonic() + STOP_SECS_MAX
        for heartbeats in left:
            heartbeats.end(abandon=True)
        for heartbeats in left:
            heartbeats.stopped.wait(deadline - time.monotonic())
        with self._changed:
            self._changed.wait_for(lambda: self._unreported == len(self._running), deadline - time.monotonic())
        if is_idle and self._origins:
            self._origins.close()
        return is_idle

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _require_origins(self) -> Origins:
        if self._origins is None:
            raise ValueError("long jobs need Receiver(origins=...): the URLs of the nodes to report to")
        return self._origins

    async def _in_thread(self, work: Callable[[], Response]) -> Response:
        # A thread cannot be cancelled, so a dropped connection never leaves a run claimed.
        return await asyncio.wrap_future(self._pool.get().submit(loop_context().run, work))

    def _read(self, headers: Mapping[str, str], body: bytes) -> list[Run] | Response:
        if len(body) > BODY_BYTES_MAX:
            return respond(413, "the body is larger than any that xcron sends")
        headers = {name.lower(): value for name, value in headers.items()}
        try:
            if self._keys is not None:
                check(self._keys, headers, body, self._tolerance, time.time())
            runs = read_runs(headers, body)
        except SignatureError as error:
            return respond(401, str(error))
        except ValueError as error:
            return respond(400, f"not a callback of xcron: {error}")
        is_marked = headers.get("xcron-test") == "true" or headers.get("webhook-id", "").startswith(TEST_ID_PREFIX)
        if is_marked and not all(run.is_test for run in runs):
            # The xcron-test header is not signed, so it may have been added to a real run. A success response would
            # lose that run.
            return respond(409, "nothing was run: a test call must have a test id")
        return runs

    def _on_thread(self, handler: Handler, loop: Loop, test_calls: bool) -> HandleRun:
        """Returns a function that handles a run by blocking. An `async` handler runs on `loop`, if there is one."""

        async def wait(result: object) -> object:
            return resolve(result, loop)

        return partial(self._run, handler, wait, test_calls)

    async def _handle_single(self, handler: Handler, handle: HandleRun, run: Run) -> Response:
        began = time.monotonic()
        response = await handle(run)
        if not _serves_timers(handler):
            return response

        spent_ms = int((time.monotonic() - began) * 1000)
        return replace(response, headers={**response.headers, "xcron-handler-ms": str(spent_ms)})

    def _handle_in_own_pool(self, handler: Handler, handle: HandleRun, batch: Batch) -> Response:
        pool = futures.ThreadPoolExecutor(self._batch_concurrency or 1, "xcron-batch")
        try:
            Workers(batch, handle, pool).add()
            # A platform that freezes the process after its response would keep a running timer's transaction open.
            futures.wait([batch.ended], None if _serves_timers(handler) else batch.seconds_left())
        finally:
            response = batch.finish()
            pool.shutdown(wait=False)
        return response

    async def _handle_batch_async(
        self, handler: Handler, handle: HandleRun, batch: Batch, is_on_loop: bool
    ) -> Response:
        slots = self._slots.get()
        has_own_limit = self._batch_concurrency is not None or _serves_timers(handler)
        if has_own_limit and not is_on_loop:
            return await self._in_thread(lambda: self._handle_in_own_pool(handler, handle, batch))

        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(batch.seconds_left()):
                    if has_own_limit:
                        async with slots:
                            await run_on_loop(batch, handle, asyncio.Semaphore(self._batch_concurrency or 1))
                    elif is_on_loop:
                        await run_on_loop(batch, handle, slots)
                    else:
                        loop_context().run(Workers, batch, handle, self._pool.get()).add()
                        await asyncio.wrap_future(batch.ended)
        finally:
            response = batch.finish()
        return response

    async def _run(
        self, handler: Handler, wait: Callable[[object], Awaitable[object]], test_calls: bool, run: Run
    ) -> Response:
        """Handles one run. `wait` resolves what the handler returns, either by blocking or by suspending."""
        try:
            if run.is_test:
                if not test_calls:
                    return respond(200, "test call: the handler was skipped")
                await wait(handler(run))
                return respond(200, "test call: done")
            if _serves_timers(handler):
                result = await wait(handler(run))
                return NO_TIMER if result is NO_TIMER else DONE
            if (claim := self._store.claim(run)) != "new":
                return _KNOWN[claim]
            succeeded = False
            try:
                await wait(handler(run))
                succeeded = True
            finally:
                self._finish(run, succeeded)
        except BusyError as error:
            return respond(429, str(error), {"xcron-busy": "true"})
        except KeyLockedError as error:
            return respond(409, str(error))
        except Exception as error:
            log.exception("run %s of task %s failed", run.id, run.task)
            return _failure(error, _serves_timers(handler))
        return DONE

    def _finish(self, run: Run, succeeded: bool) -> None:
        try:
            self._store.finish(run, succeeded)
        except Exception:
            # Only log the store's error. Reporting finished work as failed would make xcron run it again.
            log.exception("the store did not record the end of run %s", run.id)

    def _start_job(
        self, handler: JobHandler, headers: Mapping[str, str], body: bytes, loop: Loop, test_calls: bool
    ) -> Response:
        origins = self._require_origins()
        runs = self._read(headers, body)
        if isinstance(runs, Response):
            return runs
        if not _is_single(runs):
            return respond(400, "this route runs long jobs, which cannot be batched")
        run = runs[0]
        try:
            path = report_path(run)
        except ValueError as error:
            return respond(400, str(error))
        if run.is_test:
            return run_blocking(self._on_thread(lambda run: handler(Job(**vars(run))), loop, test_calls)(run))
        limit = run.headers.get("xcron-job-heartbeat", "")
        heartbeats = Heartbeats(Reporter(origins, run.id, path), limit, self._require_progress)
        job = Job(**vars(run), _heartbeats=heartbeats)
        response: futures.Future[Response] = futures.Future()
        if known := self._admit(run, path, heartbeats, lambda: self._execute(handler, job, loop, response)):
            return known
        try:
            return response.result(CLAIM_WAIT_SECS_MAX)
        except TimeoutError:
            # xcron has not yet responded to the claim (the request for the sole right to run the job), but may have
            # granted it. So accept the job, and let its thread keep retrying the claim.
            return _ACCEPTED

    def _admit(self, run: Run, path: str, heartbeats: Heartbeats, execute: Callable[[], None]) -> Response | None:
        """Starts `execute` in a thread and returns `None`, or returns the response for a job that is not started."""
        try:
            claim = self._store.claim(run)
        except Exception as error:
            log.exception("the store did not claim run %s", run.id)
            return _failure(error)

        with self._changed:
            running = self._running.get(run.id)
            if running and claim in ("new", "running"):
                if running.cancelled.is_set() or not running.has_won:
                    # The existing execution is about to fail, or may never start, so it must not take over the new
                    # attempt.
                    return _KNOWN["running"]
                assert running.reporter
                running.reporter.redirect(path)
                # Send a heartbeat soon. If this callback is a rerun, xcron needs a new claim (a request for the sole
                # right to run the job), and the heartbeat serves as one.
                running.update({"status": "running"})
                return _ACCEPTED
            if claim != "new":
                return _KNOWN[claim]
            if not self._is_closing and self._unreported < self._max_jobs:
                try:
                    # A daemon, so that a job of hours does not keep a stopped server alive. `close` waits for it.
                    threading.Thread(
                        target=contextvars.copy_context().run, args=[execute], name="xcron-job", daemon=True
                    ).start()
                except RuntimeError:
                    log.exception("no thread could be started for run %s", run.id)
                else:
                    self._running[run.id] = heartbeats
                    self._unreported += 1
                    _WITH_JOBS.get().add(self)
                    return None
        self._finish(run, False)
        return respond(429, "the receiver is stopping, or runs too many jobs")

    def _execute(self, handler: JobHandler, job: Job, loop: Loop, response: futures.Future[Response]) -> None:
        heartbeats = job._heartbeats
        assert heartbeats.reporter
        outcome: ReportRequest | None = None
        try:
            try:
                claim = heartbeats.reporter.deliver(heartbeats.running_report(), self._give_up)
                if claim and not claim["cancel"]:
                    heartbeats.has_won, heartbeats.fence = True, claim.get("fence")
                    response.set_result(_ACCEPTED)
                    outcome = _work(handler, job, loop)
                elif not claim and self._give_up.is_set():
                    # The receiver is closing, and the claim got no response. Report a failure, because xcron may have
                    # granted the claim, and would then wait for the job until its timeout.
                    outcome = failure_report("the receiver closed before the job started")
            finally:
                # Release the run before reporting, because the report may trigger a rerun at once.
                with self._changed:
                    del self._running[job.id]
                self._finish(job, outcome is not None and outcome["status"] == "succeeded")
                heartbeats.end()
            if not heartbeats.has_won:
                response.set_result(_ACCEPTED if claim else respond(500, "no node in `origins` accepted the claim"))
            if outcome:
                heartbeats.reporter.deliver(heartbeats.latest | heartbeats.output.added_to(outcome), self._give_up)
        finally:
            with self._changed:
                self._unreported -= 1
                self._changed.notify_all()


_WITH_JOBS: PerProcess[weakref.WeakSet[Receiver]] = PerProcess(weakref.WeakSet)


@atexit.register
def _close_all() -> None:
    deadline = time.monotonic() + GRACE_SECS
    for receiver in list(_WITH_JOBS.get()):
        receiver.close(deadline - time.monotonic())

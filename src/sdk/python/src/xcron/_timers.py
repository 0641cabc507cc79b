"""Timers that commit with the application's own writes. doc/timers.md has the protocol."""

import inspect
import json
import logging
import re
import threading
import time
import uuid
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from functools import partial
from typing import Any, Self, TypeVar

from ._client import Client
from ._connection import LOCK_TIMEOUT, SERIALIZATION_FAILURE, error_codes
from ._errors import RejectedError, XcronError
from ._exchange import encode
from ._handlers import BusyError, resolve
from ._overrun import RunningHandlers
from ._process import PerProcess
from ._reconcile import PAGE_ROWS, Reconciliation
from ._run import Run
from ._sql import TIMERS, Rows
from ._timer_tasks import DEFAULT_CONCURRENCY, EPOCH, TimerRow, TimerTasks, now_ms, to_ms
from ._transactions import Adapter, Database, Transactions

log = logging.getLogger("xcron")

DEFINITION_BYTES_MAX = 16_000
# A marker row replaces a timer's row while its handler runs. If the handler wrongly commits the marker, `reconcile`
# removes it after this time.
MARKER_MS = 86_400_000
MARKER_PREFIX = "xcron-running-"
# Limits on the cleanup of cancelled and replaced timers: the queue's length, and the wait for a commit. Beyond either,
# the obsolete task stays in xcron, which costs one ignored callback.
OBSOLETE_MAX, COMMIT_WAIT_SECS_MAX = 10_000, 30
_KEY = re.compile(r"[^\x00-\x1f\x7f-\x9f]{1,255}(?<! )")


@dataclass(frozen=True)
class Timer:
    """A timer that has come due."""

    key: str
    body: Any


H = TypeVar("H", bound=Callable[[Any, Timer], object])


@dataclass
class _Upkeep:
    """The state that one process's timer calls share with its background thread."""

    started: threading.Lock = field(default_factory=threading.Lock)
    closed: threading.Event = field(default_factory=threading.Event)
    is_down: bool = False
    has_warned_of_limit: bool = False
    obsolete: deque[tuple[TimerRow, float]] = field(default_factory=lambda: deque(maxlen=OBSOLETE_MAX))


def _checked(key: str) -> str:
    # Reject trailing spaces: MySQL ignores them in comparisons, so two different keys would collide.
    if not _KEY.fullmatch(key):
        raise ValueError("a timer's key has 1 to 255 characters, without control characters or a trailing space")
    return key


class Timers:
    """Schedules and cancels timers inside your own database transactions.

    xcron calls `url` when a timer is due, so your application must serve the `receive` method as the handler there.
    """

    def __init__(
        self,
        client: Client,
        database: Database,
        *,
        url: str | Callable[[], str],
        sign_with: str,
        timeout: float = 0.5,
        reconcile_every: timedelta = timedelta(seconds=30),
        table: str = "xcron_timers",
        concurrency: int | None = None,
    ) -> None:
        """`timeout` is how many seconds `schedule` waits for each node.

        `concurrency` is how many handlers run at once, in all processes together. By default the timers' flow (their
        queue in xcron) keeps its existing limit, or gets a limit of 3 if it has none.
        """
        if not isinstance(client, Client) or not callable(database):
            raise TypeError(
                "pass a blocking Client, and a function that connects, such as `engine.begin`; or use AsyncTimers"
            )
        if not timeout > 0 or reconcile_every < timedelta(seconds=1):
            raise ValueError("timeout must be positive, and reconcile_every at least a second")
        if concurrency is not None and concurrency < 1:
            raise ValueError("concurrency must be at least 1")
        self._tasks = TimerTasks(client._with(timeout=5, retries=1), url if callable(url) else lambda: url, sign_with)
        self._quick = replace(self._tasks, client=client._with(timeout=timeout, retries=0))
        self._database = Transactions(database, replace(TIMERS, name=table))
        self._every, self._concurrency = reconcile_every, concurrency
        self._has_adapter = isinstance(database, Adapter)
        # Set by `xcron.testing.offline`.
        self._is_offline = False
        self._handlers: dict[str, Callable[[Any, Timer], object]] = {}
        self._running = PerProcess(lambda: RunningHandlers(concurrency or DEFAULT_CONCURRENCY))
        self._upkeeps = PerProcess(_Upkeep)
        self._upkeep()

    def create_table(self) -> None:
        """Creates the table unless it exists."""
        self._database.run_internal(Rows.create)

    def handler(self, name: str) -> Callable[[H], H]:
        """Registers `handler(tx, timer)`, which must write through `tx`, and neither commit nor roll back."""

        def register(handler: H) -> H:
            if self._handlers.setdefault(name, handler) is not handler:
                raise ValueError(f"there is already a handler {name!r}")
            if inspect.iscoroutinefunction(handler) and not self._has_adapter:
                log.warning(
                    "the handler %r is async, but its transaction is not: only writes through `tx` commit exactly "
                    "once. For SQLAlchemy's asyncio, use xcron.AsyncTimers",
                    name,
                )
            return handler

        return register

    def schedule(
        self,
        tx: Any,
        key: str,
        handler: str,
        *,
        after: timedelta | None = None,
        at: datetime | None = None,
        body: object = None,
        retry: str | Mapping[str, object] | None = None,
        flow: str | None = None,
        labels: Mapping[str, str] | None = None,
    ) -> None:
        """Sets or replaces the timer for `key`.

        Takes effect only if `tx` commits, and works even while xcron is down.
        """
        definition = {"handler": handler, "body": body, "retry": retry, "flow": flow, "labels": labels}
        if isinstance(after, timedelta) and at is None:
            definition["after_ms"] = max(0, to_ms(after))
            due_ms = now_ms() + to_ms(after)
        elif isinstance(at, datetime) and at.utcoffset() is not None and after is None:
            due_ms = to_ms(at - EPOCH)
        else:
            raise TypeError("pass either `after`, a timedelta, or `at`, a datetime with a time zone")
        # Validate the handler's name, unless this process has no handlers and only schedules timers for others.
        if self._handlers:
            self._handler(handler)
        text = encode({name: value for name, value in definition.items() if value is not None})
        if len(text) > DEFINITION_BYTES_MAX:
            raise ValueError(f"a timer's body and options have at most {DEFINITION_BYTES_MAX} bytes")

        rows, upkeep = self._database.join(tx), self._upkeep()
        timer = TimerRow(_checked(key), uuid.uuid4().hex, text.decode(), due_ms)
        if not (upkeep.is_down or self._is_offline):
            timer = timer._replace(check_ms=max(due_ms, now_ms()) + to_ms(self._every))
        # Lock the row before creating the task, so that an early callback waits for this transaction to end.
        stored = TimerRow(*rows.lock(timer))
        try:
            if timer.check_ms and not self._create(timer, upkeep):
                timer = timer._replace(check_ms=0)
        except Exception:
            # Remove the new row, because the caller may catch this error and still commit.
            if stored.token == timer.token:
                rows.delete(key)
            raise
        if stored != timer:
            rows.update(timer)
        if stored.token != timer.token:
            self._discard(stored)

    def cancel(self, tx: Any, key: str) -> bool:
        """Removes the timer of `key`, if `tx` commits. Returns false if there is none, as after its handler has run.

        Call it before you lock what the handler writes, or the two can deadlock. Do not base a business decision on the
        result. For example, when a payment cancels an order's timeout, let the order's own state decide whether the
        payment counts, because the order may never have had a timer.
        """
        rows = self._database.join(tx)
        stored = TimerRow(*rows.lock(TimerRow(_checked(key))))
        rows.delete(key)
        self._discard(stored)
        return bool(stored.token)

    def receive(self, run: Run) -> None:
        """Handles xcron's callbacks for timers and for reconciliation. Serve this handler at `url`."""
        self._upkeep()
        if "reconcile" in (call := run.json()):
            self.reconcile()
            return
        try:
            self._fire(call["key"], call["token"])
        except Exception as error:
            error.add_note(f"in the timer {call.get('key')!r}")
            raise

    # The timer's row already prevents duplicates, so tell the receiver to skip its deduplication store for this
    # handler.
    vars(receive)["xcron_deduplicates"] = True

    def reconcile(self) -> int:
        """Replaces the lost xcron tasks of overdue timers, and retries failed ones.

        Returns the number of tasks that were created. You need not call this, because a recurring xcron task triggers
        it.
        """
        return Reconciliation(self._database, self._tasks, to_ms(self._every)).run()

    def close(self) -> None:
        """Stops the background thread. Calling this is optional: no timer is lost if the process just exits."""
        self._upkeeps.get().closed.set()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _handler(self, name: str) -> Callable[[Any, Timer], object]:
        if name not in self._handlers:
            raise ValueError(f"there is no handler {name!r}; there are: {', '.join(self._handlers)}")
        return self._handlers[name]

    def _fire(self, key: str, token: str | None = None) -> bool:
        """Runs the handler of the timer for `key`, and returns whether it ran.

        If `token` is given, the stored timer must have that token.
        """

        def fire(tx: Any, rows: Rows) -> bool:
            try:
                stored = TimerRow(*rows.lock_quickly(TimerRow(_checked(key))))
            except Exception as error:
                if error_codes(error) & (LOCK_TIMEOUT | SERIALIZATION_FAILURE):
                    raise BusyError("another transaction holds the timer's key") from error
                raise
            if not stored.token:
                rows.delete(key)
            if is_current := bool(stored.token) and token in (None, stored.token):
                self._run_handler(tx, rows, stored)
            elif token and rows.read([MARKER_PREFIX + token]):
                # The marker row exists only while this timer's handler runs, so a leftover one means that the handler
                # committed on its own in an earlier attempt. Fail the run: calling the handler again could repeat its
                # writes, and a success would hide that some may be missing.
                raise XcronError(f"the handler of {key!r} has committed by itself: check whether its work is complete")
            return is_current

        return self._database.run(fire)

    def _run_handler(self, tx: Any, rows: Rows, timer: TimerRow) -> None:
        # Rename the row to a marker: if the marker is missing after the handler, the transaction was rolled back. Just
        # deleting the row would not show that, because after a deadlock the winning `cancel` deletes it too.
        marker = MARKER_PREFIX + timer.token
        rename = "UPDATE {table} SET id = ?, token = '', check_ms = ? WHERE id = ?"
        rows.run(rename, marker, now_ms() + MARKER_MS, timer.id)
        definition = json.loads(timer.definition)
        adapter = self._database.adapter
        # Skip this process's concurrency limit for a timer that was scheduled with its own `flow` (an xcron queue),
        # because only the limits of that flow apply to it.
        admission = nullcontext() if definition.get("flow") else self._running.get().admit(timer.id)
        with admission, adapter.guard(adapter.connection(tx)):
            result = self._handler(definition["handler"])(tx, Timer(timer.id, definition.get("body")))
            resolve(adapter.complete(result) if inspect.isawaitable(result) else result)
        ended = f"the transaction of the timer {timer.id!r} ended inside its handler, which may have swallowed an error"
        try:
            # Look the connection up again, because a session gets a new one after a commit or a rollback.
            rows = self._database.rows(tx)
            is_alive = bool(rows.read([marker]))
        except Exception as error:
            raise XcronError(ended) from error
        if not is_alive:
            raise XcronError(ended)
        rows.delete(marker)

    def _create(self, timer: TimerRow, upkeep: _Upkeep) -> bool:
        try:
            if problem := self._quick.create([timer])[0]:
                raise RejectedError(problem)
        except XcronError as error:
            if isinstance(error, RejectedError) and error.problem["retry"] == "never":
                raise
            log.warning("timers wait in the database until xcron takes them: %s", error)
            upkeep.is_down = True
            return False
        return True

    def _discard(self, timer: TimerRow) -> None:
        if timer.token and not self._is_offline:
            self._upkeep().obsolete.append((timer._replace(definition=""), time.monotonic() + COMMIT_WAIT_SECS_MAX))

    def _upkeep(self) -> _Upkeep:
        upkeep = self._upkeeps.get()
        if upkeep.started.acquire(blocking=False):
            threading.Thread(target=self._maintain, args=[upkeep], name="xcron-timers", daemon=True).start()
        return upkeep

    def _maintain(self, upkeep: _Upkeep) -> None:
        next_put, is_failing = 0.0, False
        while not upkeep.closed.wait(1):
            if self._is_offline:
                continue
            try:
                if upkeep.is_down or time.monotonic() > next_put:
                    self._put_reconciler(upkeep)
                    next_put = time.monotonic() + 2 * self._every.total_seconds()
                self._delete_obsolete(upkeep)
                is_failing = False
            except Exception as error:
                log.log(logging.DEBUG if is_failing else logging.WARNING, "the upkeep of timers failed: %s", error)
                is_failing = True

    def _put_reconciler(self, upkeep: _Upkeep) -> None:
        try:
            # If the node runs on a simulated test clock, do not create the recurring task that calls `reconcile`,
            # because it would add thousands of callbacks to each simulated day.
            if not self._tasks.client.request("GET", "/v1/clock")["frozen"]:
                self._limit_flow(upkeep)
                self._tasks.put_reconciler(self._every)
        except RejectedError as error:
            # While `is_down` is set, `schedule` only writes rows. If xcron rejects these requests permanently, the flag
            # would stay set, and those timers would never run. So clear the flag: `schedule` then contacts xcron, and
            # the application sees the error.
            upkeep.is_down &= error.problem["retry"] != "never"
            raise
        upkeep.is_down = False

    def _limit_flow(self, upkeep: _Upkeep) -> None:
        try:
            self._running.get().limit = self._tasks.limit_flow(self._concurrency)
        except RejectedError as error:
            if not upkeep.has_warned_of_limit:
                remedy = f"xcron flow set {self._tasks.flow} --concurrency {self._concurrency or DEFAULT_CONCURRENCY}"
                log.warning("the concurrency of timers could not be limited (%s). Run: %s", error, remedy)
            upkeep.has_warned_of_limit = True

    def _delete_obsolete(self, upkeep: _Upkeep) -> None:
        """Deletes the tasks of cancelled and replaced timers.

        DB-API has no commit hook, so this polls the rows to see which changes have committed.
        """
        queue = [upkeep.obsolete.popleft() for _ in range(len(upkeep.obsolete))]
        for start in range(0, len(queue), PAGE_ROWS):
            page = queue[start : start + PAGE_ROWS]
            stored = self._database.run_internal(partial(Rows.read, ids=[timer.id for timer, _ in page]))
            live = {TimerRow(*row).token for row in stored}
            upkeep.obsolete.extend(item for item in page if item[0].token in live and item[1] > time.monotonic())
            self._tasks.delete([timer for timer, _ in page if timer.token not in live])

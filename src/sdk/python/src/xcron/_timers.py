"""Timers that commit with the application's own writes. tests/conformance/protocol.md has the protocol."""

import inspect
import json
import logging
import re
import threading
import uuid
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from functools import partial
from typing import Any, Self

from ._admission import Slots
from ._bridge import wait
from ._cache import Cache
from ._client import Client
from ._deadlines import current_deadline
from ._errors import RejectedError, XcronError
from ._exchange import encode
from ._guards import ended_error, forbid_lost_flask_writes, stop_after_rollback
from ._handlers import NO_TIMER, Response, resolve
from ._marker import MARKER_PREFIX, place_marker, remove_marker
from ._process import PerProcess
from ._reconcile import Reconciliation
from ._run import Run
from ._sql import RUNS, TIMERS, Rows
from ._stamp_keeper import StampKeeper
from ._stamps import MAY_READ_STAMPS, has_stamp, require_stamp
from ._timer_queues import ObsoleteTasks, UnsentTasks
from ._timer_setup import Setup, is_final
from ._timer_tasks import EPOCH, LABELS_MAX, TimerRow, TimerTasks, now_ms, to_ms
from ._transactions import Adapter, Database, Transactions

log = logging.getLogger("xcron")

DEFINITION_BYTES_MAX = 16_000
_KEY = re.compile(r"[^\x00-\x1f\x7f-\x9f]{1,255}(?<! )")


@dataclass(frozen=True)
class Timer:
    """A timer that has come due."""

    key: str
    body: Any


@dataclass
class _ProcessState:
    """The state that the threads of one process share."""

    unsent: UnsentTasks
    obsolete: ObsoleteTasks
    slots: Slots = field(default_factory=Slots)
    # A setup and stamps for each URL, because the URL can depend on the caller.
    setups: Cache[str, Setup] = field(default_factory=Cache)
    stamps: Cache[str, StampKeeper] = field(default_factory=Cache)
    started: threading.Lock = field(default_factory=threading.Lock)
    closed: threading.Event = field(default_factory=threading.Event)


def _checked(key: str) -> str:
    # Reject trailing spaces: MySQL ignores them in comparisons, so two different keys would collide.
    if not _KEY.fullmatch(key):
        raise ValueError("a timer's key has 1 to 255 characters, without control characters or a trailing space")
    return key


def _removed_handler_error(name: str, table: str, timer: TimerRow) -> XcronError:
    # Deleting the task would not end the timer, because `reconcile` creates it again.
    is_plain = re.fullmatch(r"[A-Za-z0-9._:/-]+", timer.id)
    condition = f"id = '{timer.id}'" if is_plain else f"token = '{timer.token}'"
    return XcronError(
        f'this application has no timer handler "{name}". '
        f"Deploy it again, or cancel the timer: DELETE FROM {table} WHERE {condition}"
    )


class Timers:
    """Schedules and cancels timers inside your own database transactions.

    xcron calls `url` when a timer is due, so your application must serve the `receive` method as the handler there.
    `database` begins the SDK's own transactions, and must not depend on the current request.

    The SDK cuts a connection that has gone silent. It cannot reach one that a pool is still testing, as with
    `pool_pre_ping`, and logs a warning instead. Set the driver's timeouts for that.
    """

    def __init__(
        self,
        client: Client,
        database: Database,
        *,
        url: str | Callable[[], str],
        sign_with: str | None = None,
        timeout: float = 0.5,
        reconcile_every: timedelta = timedelta(seconds=30),
        table: str = "xcron_timers",
        concurrency: int | None = None,
        process_concurrency: int | None = None,
    ) -> None:
        """`timeout` is how many seconds `schedule` waits for each node, if it must wait at all.

        `concurrency` is how many handlers run at once in all processes together, by default as many as they can take.
        `process_concurrency` is how many run at once in this process, by default that total limit, or else 3. Keep
        it at least two below the size of your pool.

        `reconcile_every` is how often new and overdue rows are checked. Django's migration creates only the default
        `table`.
        """
        if not isinstance(client, Client) or not callable(database):
            raise TypeError(
                "pass a blocking Client, and a function that connects, such as `engine.begin`; or use AsyncTimers"
            )
        if not timeout > 0 or reconcile_every < timedelta(seconds=1):
            raise ValueError("timeout must be positive, and reconcile_every at least a second")
        if concurrency is not None and concurrency < 1:
            raise ValueError("concurrency must be at least 1")
        if process_concurrency is not None and (not isinstance(process_concurrency, int) or process_concurrency < 1):
            raise ValueError(f"process_concurrency must be at least 1 and an integer, not {process_concurrency!r}")

        self._client = client._with(timeout=5, retries=1)
        self._quick_client = client._with(timeout=timeout, retries=0)
        self._url = url if callable(url) else lambda: url
        self._sign_with = sign_with
        self._database = Transactions(database, replace(TIMERS, name=table))
        self._every = reconcile_every
        self._concurrency = concurrency
        self._process_concurrency = process_concurrency
        self._has_adapter = isinstance(database, Adapter)
        # Set by `xcron.testing.offline`.
        self._is_offline = False
        self._handlers: dict[str, Callable[[Any, Timer], object]] = {}

        self._states = PerProcess(self._new_state)
        self._state()

    def create_table(self) -> None:
        """Creates the timers' table and `xcron_runs`, unless they exist."""
        self._database.run_internal(Rows.create)
        try:
            self._database.run_internal(lambda rows: rows.in_table(RUNS).create())
        except Exception as error:
            # Timers work without this table, and `reconcile` warns if it is missing.
            log.info("the table %s was not created: %s", RUNS.name, error)

    def handler[H: Callable[[Any, Timer], object]](self, name: str) -> Callable[[H], H]:
        """Registers `handler(tx, timer)`, which must write through `tx`, and neither commit nor roll back.

        Django's ORM and Flask's `db.session` use the same transaction. Do not open another session or application
        context: its writes can be lost or repeated, and can wait for the handler's own locks. With Django, Flask and
        `AsyncTimers`, a commit fails the attempt. Otherwise a handler that commits and then fails is not run again.

        If a handler catches an error that has ended its transaction, none of its writes commit. In SQLite, the SDK
        takes over the connection's trace callback for that. With a pool that reconnects in the middle of a transaction,
        as DBUtils does, leave autocommit off.
        """

        def register(handler: H) -> H:
            if inspect.iscoroutinefunction(handler) and not self._has_adapter:
                raise TypeError(
                    f"the handler {name!r} is async, but its transaction is not, so the writes that it awaits could be "
                    "lost or repeated. Use xcron.AsyncTimers, or a plain function that writes through `tx`"
                )
            if self._handlers.setdefault(name, handler) is not handler:
                raise ValueError(f"there is already a handler {name!r}")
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
        overdue_after: timedelta | str | None = None,
        history: timedelta | str | None = None,
    ) -> None:
        """Sets or replaces the timer for `key`.

        Takes effect only if `tx` commits, and works even while xcron is down. It usually returns before xcron has the
        timer's task. `overdue_after` is how long after its due time xcron reports a timer that has not run. `history`
        is how long xcron keeps the outcome, up to 365 days.
        """
        options: dict[str, object] = {"retry": retry, "flow": flow, "labels": labels, "overdue_after": overdue_after}
        if history is not None:
            if len(labels or {}) >= LABELS_MAX:
                raise ValueError(
                    "a timer with `history` can have at most 7 labels, because xcron finds it through the eighth"
                )
            options["history"] = {"for": history}

        definition = {"handler": handler, "body": body, **options}
        if isinstance(after, timedelta) and at is None:
            definition["after_ms"] = max(0, to_ms(after))
            due_ms = now_ms() + to_ms(after)
        elif isinstance(at, datetime) and at.utcoffset() is not None and after is None:
            due_ms = to_ms(at - EPOCH)
        else:
            raise TypeError("pass either `after`, a timedelta, or `at`, a datetime with a time zone")

        # Validate the handler's name, unless this process has no handlers and only schedules timers for others.
        if self._handlers and handler not in self._handlers:
            raise ValueError(f"there is no handler {handler!r}; there are: {', '.join(self._handlers)}")
        text = encode({name: value for name, value in definition.items() if value is not None})
        if len(text) > DEFINITION_BYTES_MAX:
            raise ValueError(f"a timer's body and options have at most {DEFINITION_BYTES_MAX} bytes")

        rows = self._database.join(tx)
        timer = TimerRow(_checked(key), uuid.uuid4().hex, text.decode(), due_ms)
        setup = None if self._is_offline else self._current_setup(self._quick_client)
        encoded_options = encode([handler, options])
        if setup and self._waits_for_xcron(setup, timer, encoded_options):
            timer = timer._replace(check_ms=max(due_ms, now_ms()) + to_ms(self._every))

        # Lock the row before creating the task, so that an early callback waits for this transaction to end.
        locked = rows.lock(timer, also=MAY_READ_STAMPS)
        stored = TimerRow(*locked[: len(timer)])
        may_read_stamps = rows.dialect != "postgresql" or locked[-1]
        try:
            stamp = self._stamps(setup.url).choose(rows, key) if setup and may_read_stamps else ""
            if setup and not self._create_task(setup, timer, stamp, encoded_options):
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

    def receive(self, run: Run) -> Response | None:
        """Handles xcron's callbacks for timers and for reconciliation. Serve this handler at `url`."""
        if "reconcile" in (call := run.json()):
            self.reconcile()
            return None

        try:
            with self._slot(call) as free_slot:
                has_run = self._fire(call["key"], call["token"], call.get("database"), free_slot)
            return None if has_run else NO_TIMER
        except Exception as error:
            error.add_note(f"in the timer {call.get('key')!r}")
            raise

    # The timer's row already prevents duplicates, so tell the receiver to skip its deduplication store for this
    # handler.
    vars(receive)["xcron_deduplicates"] = True

    def reconcile(self) -> int:
        """Creates the missing xcron tasks of new and overdue timers, and retries failed ones.

        Returns the number of tasks that were created. You need not call this, because a recurring xcron task triggers
        it.
        """
        stamp = self._stamps(self._url()).refresh()
        tasks = self._current_setup(self._client).tasks(self._client)
        return Reconciliation(self._database, tasks, stamp, to_ms(self._every)).run()

    def close(self) -> None:
        """Stops the background thread. Calling this is optional: no timer is lost if the process just exits."""
        self._states.get().closed.set()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _slot(self, call: Mapping[str, Any]) -> AbstractContextManager[Callable[[], None]]:
        if self._is_offline or call.get("own_flow"):
            return nullcontext(lambda: None)

        setup = self._current_setup(self._quick_client)
        # The task of a pending timer may have only `key` and `token` in its body.
        return self._state().slots.take(call.get("handler", ""), self._process_concurrency or setup.limit)

    def _fire(
        self, key: str, token: str | None = None, stamp: str | None = None, free_slot: Callable[[], None] = lambda: None
    ) -> bool:
        """Runs the handler of the timer for `key`, and returns whether it ran.

        If `token` is given, the stored timer must have that token.
        """

        def fire(tx: Any, rows: Rows) -> bool:
            timer = place_marker(rows, _checked(key), token)
            if timer:
                self._run_handler(tx, rows, timer, stamp)
            elif stamp:
                require_stamp(rows, stamp)
            return timer is not None

        return self._database.run(fire, is_callback=token is not None, on_expiry=free_slot)

    def _run_handler(self, tx: Any, rows: Rows, timer: TimerRow, stamp: str | None) -> None:
        definition = json.loads(timer.definition)
        if definition["handler"] not in self._handlers:
            raise _removed_handler_error(definition["handler"], rows.table.name, timer)

        adapter = self._database.adapter
        deadline = current_deadline()
        assert deadline
        with (
            adapter.guard(adapter.connection(tx)),
            forbid_lost_flask_writes(tx),
            stop_after_rollback(rows.connection, timer.id),
            deadline.suspended(partial(self._has_lost_transaction, timer, stamp)),
        ):
            result = self._handlers[definition["handler"]](tx, Timer(timer.id, definition.get("body")))
            resolve(adapter.complete(result) if inspect.isawaitable(result) else result)
            if hasattr(tx, "get_bind"):
                # On an engine with autocommit, a session would write its pending objects after the SDK's commit.
                wait(tx.flush())

        try:
            # Look the connection up again, because a session gets a new one after a commit or a rollback.
            is_alive = remove_marker(self._database.rows(tx), timer)
        except Exception as error:
            raise ended_error(timer.id) from error
        if not is_alive:
            raise ended_error(timer.id)

    def _has_lost_transaction(self, timer: TimerRow, stamp: str | None) -> bool:
        # A connection outside the callback's context may reach another tenant's database, where nothing is locked.
        if stamp and not self._database.run_internal(lambda rows: has_stamp(rows, stamp)):
            return False
        if self._database.is_locked(MARKER_PREFIX + timer.token):
            return False
        # The test may have reached another writer, which does not see the handler's lock.
        return not self._database.run_internal(Rows.has_several_writers)

    def _waits_for_xcron(self, setup: Setup, timer: TimerRow, options: bytes) -> bool:
        """The caller holds locks, so it waits only if a lost task would be late, or xcron might refuse the timer."""
        if setup.is_down:
            return False
        if self._state().closed.is_set():
            return True

        is_repaired_in_time = setup.has_reconciler and timer.due_ms > now_ms() + 3 * to_ms(self._every)
        return not (is_repaired_in_time and setup.accepted_options.get(options))

    def _create_task(self, setup: Setup, timer: TimerRow, stamp: str, options: bytes) -> bool:
        """Returns whether xcron has the task now. Does not wait for xcron if the timer's `check_ms` is 0."""
        if not timer.check_ms:
            if not setup.is_down:
                self._state().unsent.add(setup, stamp, timer)
            return False

        try:
            ((problem, _),) = setup.tasks(self._quick_client).create([timer], stamp)
            if problem:
                raise RejectedError(problem)
        except XcronError as error:
            if is_final(error):
                raise
            setup.mark_down(error)
            return False

        setup.accepted_options.add(options, True)
        return True

    def _discard(self, timer: TimerRow) -> None:
        if timer.token and not self._is_offline:
            self._state().obsolete.add(timer)

    def _setup(self) -> Setup:
        url = self._url()
        setups = self._state().setups
        if setup := setups.get(url):
            return setup

        tasks = TimerTasks(self._client, url, self._sign_with)
        return setups.add(url, Setup(tasks, self._every, self._concurrency))

    def _stamps(self, url: str) -> StampKeeper:
        keepers = self._state().stamps
        return keepers.get(url) or keepers.add(url, StampKeeper(self._database, lambda: self._url() == url))

    def _current_setup(self, client: Client) -> Setup:
        setup = self._setup()
        if not self._is_offline:
            setup.run_if_overdue(client)
        return setup

    def _new_state(self) -> _ProcessState:
        # A retry after a freeze would send the delay that remained before it.
        unsent = UnsentTasks(self._client._with(timeout=5, retries=0))
        return _ProcessState(unsent, ObsoleteTasks(self._client, self._database))

    def _state(self) -> _ProcessState:
        state = self._states.get()
        if state.started.acquire(blocking=False):
            threading.Thread(target=self._maintain, args=[state], name="xcron-timers", daemon=True).start()
        return state

    def _maintain(self, state: _ProcessState) -> None:
        is_failing = False
        while not state.closed.wait(1):
            if self._is_offline:
                continue

            try:
                setup = self._setup()
                setup.run_if_due(self._client)
                if not setup.is_down:
                    state.obsolete.delete_committed()
                is_failing = False
            except Exception as error:
                log.log(logging.DEBUG if is_failing else logging.WARNING, "the upkeep of timers failed: %s", error)
                is_failing = True

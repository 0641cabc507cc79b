"""Begins transactions in the application's database, and joins those of the application."""

import asyncio
import math
import random
import time
from collections.abc import Callable, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    ExitStack,
    closing,
    contextmanager,
    nullcontext,
    suppress,
)
from dataclasses import dataclass
from functools import partial
from typing import Any, cast

from ._bridge import APP_LOOP, drive, is_driven, wait
from ._connection import LOCK_TIMEOUT, SERIALIZATION_FAILURE, Connection, error_codes
from ._deadlines import STEP_SECS, Deadline
from ._errors import DatabaseSetupError
from ._handlers import Loop, resolve
from ._sockets import DriverSocket
from ._sql import Rows, Table

type Database = Callable[[], Any]
"""Returns a new DB-API connection, or a context manager of a transaction, as SQLAlchemy's `engine.begin` does."""

RETRIES_MAX = 5
# PostgreSQL's error for a change of the isolation level after the transaction's first query.
ACTIVE_TRANSACTION = "25001"


@dataclass(frozen=True)
class Adapter:
    """A `Database` with hooks for a framework's own transaction handling."""

    begin: Database
    connection: Callable[[Any], Any] = lambda tx: tx
    """Returns the connection of `tx` that has the tables. Raises if `tx` belongs to another database."""
    complete: Callable[[Any], object] = resolve
    """Runs the coroutine of an `async` handler inside the transaction."""
    guard: Callable[[Any], AbstractContextManager[object]] = nullcontext
    """A context manager around a timer's handler, which keeps the handler from committing."""
    find_socket: Callable[[], Callable[[], DriverSocket]] = lambda: lambda: DriverSocket(None)
    """Returns a function with which another thread gets this thread's socket, while `begin` is using it."""

    def __call__(self) -> Any:
        return self.begin()


class _Watch:
    """The deadline of one transaction, and the connection that it cuts.

    SQLite gets no deadline: it has no network, and waits for its write lock as long as the application has allowed.
    """

    def __init__(self, socket: Callable[[], DriverSocket], on_expiry: Callable[[], None], is_sqlite: bool) -> None:
        self.deadline = Deadline(math.inf if is_sqlite else STEP_SECS, self._abandon)
        self._cut: Callable[[], None] = lambda: socket().cut()
        self._on_expiry = on_expiry

    def attach(self, connection: Connection) -> None:
        self._cut = connection.cut
        if connection.dialect == "sqlite":
            self.deadline.lift()

        self.deadline.raise_if_expired()
        self.deadline.begin_step()

    def _abandon(self) -> None:
        self._cut()
        self._on_expiry()


class Transactions:
    """Begins or joins the transactions that access one of the SDK's tables."""

    def __init__(self, database: Database, table: Table) -> None:
        self.adapter = database if isinstance(database, Adapter) else Adapter(database)
        self._table = table
        # An asyncio pool belongs to one event loop, which background threads must use too.
        self._loop: Loop = None
        self._can_set_isolation = True
        self._is_sqlite = False

    def rows(self, tx: Any) -> Rows:
        self._loop = APP_LOOP.get() or self._loop
        return Rows(self.adapter.connection(tx), self._table)

    def join(self, tx: Any) -> Rows:
        """Returns access to the table within the caller's transaction. Raises if `tx` has no transaction."""
        rows = self.rows(tx)
        if not rows.connection.is_transactional():
            raise DatabaseSetupError(
                "the connection has no transaction, so this would not commit with your writes: "
                "begin one, or turn autocommit off. In Django, use transaction.atomic()"
            )
        return rows

    def run[T](
        self, work: Callable[[Any, Rows], T], *, is_callback: bool = False, on_expiry: Callable[[], None] = lambda: None
    ) -> T:
        """Calls `work(tx, rows)` in a new transaction, and commits unless it raises.

        `is_callback` means that the work runs a handler, and is not nested in the transaction of a test. `on_expiry` is
        called from another thread when the database has not responded in time, even if this thread stays blocked.
        """
        watch = _Watch(self.adapter.find_socket(), on_expiry, self._is_sqlite)
        with watch.deadline:
            opened = self.adapter.begin()

        def run() -> T:
            with watch.deadline, self._transaction(opened, is_callback, watch) as (tx, rows):
                result = work(tx, rows)

            # A commit that waits for a synchronous standby succeeds when it is cancelled.
            watch.deadline.raise_if_expired()
            return result

        if hasattr(opened, "__enter__") or not isinstance(opened, AbstractAsyncContextManager) or is_driven():
            return run()
        if not (loop := APP_LOOP.get() or self._loop) or _runs_loop():
            raise DatabaseSetupError(
                "this call cannot use an asyncio database. Use xcron.AsyncTimers and an asyncio receiver, "
                "and create the tables through xcron.sqlalchemy.add_tables"
            )
        return cast(T, resolve(drive(run), loop))

    def run_internal[T](self, work: Callable[[Rows], T]) -> T:
        """Like `run`, for the SDK's own work on this table, which is retried after a serialization failure."""

        def run(_: object, rows: Rows) -> T:
            if rows.dialect == "postgresql" and self._can_set_isolation:
                # Lower the isolation level, because at SERIALIZABLE even the reads of this transaction could abort a
                # handler's transaction.
                rows.run("SET LOCAL transaction_isolation = 'read committed'")
            return work(rows)

        for retry in range(RETRIES_MAX):
            try:
                return self.run(run)
            except Exception as error:
                if ACTIVE_TRANSACTION in error_codes(error):
                    self._can_set_isolation = False
                elif not error_codes(error) & SERIALIZATION_FAILURE:
                    raise
            time.sleep(random.uniform(0, 0.01 * 2**retry))
        return self.run(run)

    def is_locked(self, id: str) -> bool:
        """Whether another transaction of the same server holds this id, or has inserted it. Not for SQLite."""
        try:
            self.run_internal(lambda rows: rows.lock_quickly(id, seconds=0))
        except Exception as error:
            if error_codes(error) & LOCK_TIMEOUT:
                return True
            raise
        return False

    @contextmanager
    def _transaction(self, opened: Any, is_callback: bool, watch: _Watch) -> Iterator[tuple[Any, Rows]]:
        with ExitStack() as stack:
            is_connection = hasattr(opened, "commit") and (hasattr(opened, "cursor") or hasattr(opened, "execute"))
            if is_driven() and isinstance(opened, AbstractAsyncContextManager):
                tx = wait(opened.__aenter__())
                stack.push(lambda *error: wait(opened.__aexit__(*error)))
            else:
                # Use `closing` for a plain connection, because `with connection` behaves differently in each driver.
                tx = stack.enter_context(closing(opened) if is_connection else opened)
            rows = self.rows(tx)
            connection = rows.connection
            self._is_sqlite = connection.dialect == "sqlite"
            watch.attach(connection)

            if not connection.is_transactional():
                stack.enter_context(_without_autocommit(connection))
            elif is_callback and connection.dialect == "mysql" and connection.has_autocommit():
                # The application has sent BEGIN, so autocommit would apply again after a deadlock.
                stack.enter_context(_without_autocommit(connection))
            elif is_connection:
                stack.enter_context(_ending(tx.commit, tx.rollback))

            yield tx, rows


@contextmanager
def _ending(commit: Callable[[], object], rollback: Callable[[], object]) -> Iterator[None]:
    """Ends the transaction after the block. Closing a pooled connection could leave its transaction open."""
    try:
        yield
    except BaseException:
        # A failed rollback must not hide the error that has caused it.
        with suppress(Exception):
            wait(rollback())
        raise
    wait(commit())


@contextmanager
def _without_autocommit(connection: Connection) -> Iterator[None]:
    """Runs the block as one transaction on a connection with autocommit.

    BEGIN alone is not enough: after a deadlock or a rollback, the block's later writes would commit one by one.
    """
    driver = connection.driver
    commit = partial(connection.run, "COMMIT")
    rollback = partial(connection.run, "ROLLBACK")

    with ExitStack() as stack:
        if connection.dialect == "mysql":
            connection.run("SET autocommit = 0")
            stack.callback(connection.run, "SET autocommit = 1")
        elif connection.dialect == "postgresql" and not connection.is_sqlalchemy:
            driver.autocommit = False
            stack.callback(setattr, driver, "autocommit", True)
            commit, rollback = driver.commit, driver.rollback
        else:
            # SQLite has `stop_after_rollback` instead, and SQLAlchemy's `begin` refuses statements after a rollback.
            connection.run("BEGIN")

        with _ending(commit, rollback):
            yield


def _runs_loop() -> bool:
    """Whether this thread runs an event loop, and would deadlock by waiting for it."""
    with suppress(RuntimeError):
        return bool(asyncio.get_running_loop())
    return False

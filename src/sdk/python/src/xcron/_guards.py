"""Keeps a timer's handler from committing writes outside the timer's transaction, which its retry would repeat."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from ._bridge import wait
from ._connection import Connection
from ._errors import XcronError
from ._handlers import resolve


def ended_error(key: str) -> XcronError:
    return XcronError(
        f"the transaction of the timer {key!r} ended inside its handler, which may have swallowed an error"
    )


@contextmanager
def forbid_commit(tx: Any) -> Iterator[None]:
    """Makes any SQLAlchemy commit inside the block fail.

    A handler that committed and then failed would have consumed its timer, and could not be retried.
    """
    from sqlalchemy import event

    def refuse(connection: Any) -> None:
        # Roll back explicitly, because SQLAlchemy assumes that a failed commit has ended the transaction.
        connection.connection.rollback()
        raise XcronError("a timer's handler must not commit, because the SDK commits when it returns. Use flush()")

    connection = wait(tx.connection()) if hasattr(tx, "get_bind") else tx
    connection = getattr(connection, "sync_connection", connection)
    event.listen(connection, "commit", refuse)
    try:
        yield
    finally:
        event.remove(connection, "commit", refuse)


@contextmanager
def stop_after_rollback(connection: Connection, key: str) -> Iterator[None]:
    """Makes SQLite's statements fail once the transaction has been rolled back.

    SQLite rolls back by itself, as for `OR ROLLBACK` or a full disk, and has no setting that keeps later statements
    from autocommitting. Python offers no commit hook either, so this uses the connection's trace callback.
    """
    if connection.dialect != "sqlite":
        yield
        return

    driver = connection.driver
    has_committed = False
    has_rolled_back = False

    def before_statement(statement: str) -> None:
        nonlocal has_committed, has_rolled_back
        if connection.is_released():
            return

        command = statement.lstrip()[:8].upper()
        if not (driver.in_transaction or has_committed):
            has_rolled_back = True

        if has_rolled_back and not command.startswith(("BEGIN", "ROLLBACK")):
            resolve(driver.interrupt())
        elif command.startswith(("COMMIT", "END")):
            # The marker has committed too, so no retry can repeat the handler's later writes.
            has_committed = True

    wait(driver.set_trace_callback(before_statement))
    try:
        yield
    except Exception as error:
        if has_rolled_back:
            raise ended_error(key) from error
        raise
    finally:
        # SQLAlchemy closes a connection whose statement was cancelled, and that must not hide the handler's error.
        with suppress(Exception):
            if not connection.is_released():
                wait(driver.set_trace_callback(None))

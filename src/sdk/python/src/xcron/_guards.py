"""Keeps a timer's handler from writing outside the timer's transaction, which would lose or repeat the writes."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from ._bridge import wait
from ._connection import Connection
from ._errors import DatabaseSetupError, XcronError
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
def forbid_lost_flask_writes(tx: Any) -> Iterator[None]:
    """Fails if the block leaves work in Flask's `db.session`, which the end of the request would roll back."""
    session = _foreign_flask_session(tx)
    if session is None:
        yield
        return

    from sqlalchemy import event

    # If a hook of the request has begun the session's transaction, only a write shows that the handler has used it.
    earlier_transaction = session.get_transaction()
    earlier_changes = _unflushed(session)
    has_written = False

    def after_flush(*_: object) -> None:
        nonlocal has_written
        has_written = True

    def before_statement(execution: Any) -> None:
        nonlocal has_written
        has_written |= not execution.is_select

    event.listen(session, "after_flush", after_flush)
    event.listen(session, "do_orm_execute", before_statement)
    try:
        yield
    finally:
        event.remove(session, "after_flush", after_flush)
        event.remove(session, "do_orm_execute", before_statement)

    is_used = session.get_transaction() is not earlier_transaction or has_written
    if session.in_transaction() and (is_used or _unflushed(session) - earlier_changes):
        raise DatabaseSetupError(
            "a timer's handler used db.session outside the timer's transaction, so its writes would be lost. "
            "Pass xcron.flask.database(app, db) to Timers"
        )


def _foreign_flask_session(tx: Any) -> Any:
    """Returns the current session of Flask-SQLAlchemy. `None` if there is none, or if `tx` is its transaction."""
    flask = sys.modules.get("flask")
    if flask is None or not flask.has_app_context():
        return None
    scoped = getattr(flask.current_app.extensions.get("sqlalchemy"), "session", None)
    if not callable(scoped):
        return None

    session = scoped()
    if tx is scoped or tx is session or getattr(tx, "session", None) is session:
        return None
    if session.in_transaction() and hasattr(tx, "engine"):
        is_shared = session.connection(bind_arguments={"bind": tx.engine}) is tx
        return None if is_shared else session
    return session


def _unflushed(session: Any) -> set[int]:
    return {id(instance) for instance in (*session.new, *session.dirty, *session.deleted)}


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

"""One interface to the connections of DB-API, SQLAlchemy and Django. This module imports none of them."""

import inspect
import itertools
import math
import re
from contextlib import closing
from typing import Any, Literal

from ._bridge import is_driven, wait
from ._deadlines import CALLER_SECS, Deadline, current_deadline
from ._errors import XcronError
from ._sockets import DriverSocket

type Dialect = Literal["postgresql", "mysql", "sqlite"]
type Row = tuple[Any, ...]

# Maps a driver's module name, or SQLAlchemy's name for a database, to the SQL dialect.
_DIALECTS: dict[str, Dialect] = {
    "sqlite": "sqlite",
    "sqlite3": "sqlite",
    "postgresql": "postgresql",
    "psycopg": "postgresql",
    "psycopg2": "postgresql",
    "pymysql": "mysql",
    "MySQLdb": "mysql",
    "mysql": "mysql",
    "mariadb": "mysql",
}
_NESTING_MAX = 8

# These sets hold SQLSTATEs of PostgreSQL, error numbers of MySQL, and error names of SQLite.
LOCK_TIMEOUT = {"55P03", "1205", "3572", "SQLITE_BUSY"}
SERIALIZATION_FAILURE = {"40001", "40P01", "1213", "1020", "SQLITE_BUSY_SNAPSHOT"}


def error_codes(error: BaseException) -> set[str]:
    """The database's codes for an error, which a framework may have wrapped in its own."""
    codes: list[object] = []
    for _ in range(_NESTING_MAX):
        codes += [getattr(error, name, None) for name in ("sqlstate", "pgcode", "sqlite_errorname")]
        codes += error.args[:1]
        error = error.__cause__ or error
    return {str(code) for code in codes}


def is_async(tx: object) -> bool:
    return inspect.iscoroutinefunction(getattr(tx, "commit", None))


def _modules(value: object) -> list[str]:
    # Check `__class__` too, because the proxies of tracing libraries report the wrapped class there.
    return [kind.__module__.partition(".")[0] for kind in (*type(value).__mro__, *value.__class__.__mro__)]


def _unwrap(connection: Any) -> tuple[Any, Dialect]:
    """Finds the driver's connection inside the wrappers of pools and instrumentation."""
    inner = connection
    for _ in range(_NESTING_MAX):
        if not hasattr(inner, "cursor") or is_async(inner):
            break
        if dialect := next((_DIALECTS[module] for module in _modules(inner) if module in _DIALECTS), None):
            return inner, dialect
        if hasattr(inner, "__wrapped__"):
            inner = inner.__wrapped__
        elif hasattr(cursor := inner.cursor(), "close"):
            with closing(cursor):
                inner = getattr(cursor, "connection", None)
    raise TypeError(
        "pass a connection of SQLAlchemy or Django, or a blocking one of sqlite3, psycopg, psycopg2, pymysql or "
        f"MySQLdb, not {type(connection).__name__}. A wrapper of your own can name its connection in `__wrapped__`"
    )


def _with_lock_wait_hint(statement: str, deadline_secs: float) -> str:
    """Makes MySQL stop waiting for a table's lock a second after the deadline, because it ignores a closed socket."""
    hint = f"/*+ SET_VAR(lock_wait_timeout={math.ceil(deadline_secs) + 1}) */"
    return re.sub(r"^(SELECT|INSERT|UPDATE|DELETE) ", rf"\1 {hint} ", statement)


class Connection:
    """Runs statements through the outermost wrapper of `tx`, so that instrumentation sees them."""

    def __init__(self, tx: Any) -> None:
        if is_async(tx) and not is_driven():
            raise TypeError(
                "this call blocks. With SQLAlchemy's asyncio, use xcron.AsyncTimers, "
                "and `await tx.run_sync(store.mark_done, run)`"
            )
        if hasattr(tx, "get_bind"):
            tx = wait(tx.connection())
        self._outer = tx
        self._is_async = is_async(tx)
        # How many rows the latest statement has changed.
        self.row_count = -1
        self.is_sqlalchemy = hasattr(tx, "exec_driver_sql")
        if self.is_sqlalchemy:
            pooled = wait(tx.get_raw_connection()) if is_async(tx) else tx.connection
            # asyncpg has no autocommit setting, so SQLAlchemy's adapter keeps one.
            self.driver = pooled.dbapi_connection if tx.dialect.driver == "asyncpg" else pooled.driver_connection
            self.dialect = _DIALECTS.get(tx.dialect.name) or _unwrap(self.driver)[1]
            self._style = tx.dialect.paramstyle
        elif "django" in _modules(tx):
            tx.ensure_connection()
            (self.driver, self.dialect), self._style = _unwrap(tx.connection), "format"
        else:
            self.driver, self.dialect = _unwrap(tx)
            self._style = "qmark" if self.dialect == "sqlite" else "format"
        self._socket = DriverSocket(self.driver)

    def run(self, statement: str, *values: object) -> list[Row]:
        """Executes a statement and returns its rows. Each `?` in the statement stands for one of `values`."""
        if deadline := current_deadline():
            return self._execute_within(deadline, statement, values)
        if self.dialect == "sqlite":
            return self._execute(statement, values)

        with Deadline(CALLER_SECS, self.cut) as deadline:
            return self._execute_within(deadline, statement, values)

    def _execute_within(self, deadline: Deadline, statement: str, values: Row) -> list[Row]:
        if self.dialect == "mysql" and math.isfinite(deadline.seconds):
            statement = _with_lock_wait_hint(statement, deadline.seconds)

        deadline.begin_step()
        rows = self._execute(statement, values)

        # After a cut, a wrapper such as DBUtils repeats the statement on a new connection, outside the transaction.
        deadline.raise_if_expired()
        return rows

    def cut(self) -> None:
        """Makes a blocking call on this connection fail. Any thread may call this."""
        if not self._is_async and not self.is_released():
            self._socket.cut()

    def _execute(self, statement: str, values: Row) -> list[Row]:
        marker, numbers = {"qmark": "?", "numeric_dollar": "${}"}.get(self._style, "%s"), itertools.count(1)
        statement = re.sub(r"\?", lambda _: marker.format(next(numbers)), statement)
        if self.is_sqlalchemy:
            result = wait(self._outer.exec_driver_sql(statement, values))
            self.row_count = result.rowcount
            return [tuple(row) for row in result] if result.returns_rows else []
        with closing(self._outer.cursor()) as cursor:
            cursor.execute(statement, values)
            self.row_count = cursor.rowcount
            rows = cursor.fetchall() if cursor.description else []
            return [tuple(row.values() if isinstance(row, dict) else row) for row in rows]

    def is_shared(self) -> bool:
        """Whether SQLAlchemy gives this same connection to every caller, as some test setups do."""
        return self.is_sqlalchemy and type(self._outer.engine.pool).__name__ == "StaticPool"

    def is_released(self) -> bool:
        """Whether SQLAlchemy has returned the driver's connection to its pool, where others may be using it."""
        return self.is_sqlalchemy and bool(self._outer.closed)

    def has_autocommit(self) -> bool:
        """Whether a connection to PostgreSQL or MySQL commits each statement outside BEGIN and COMMIT."""
        driver = self.driver
        return bool(driver.get_autocommit() if hasattr(driver, "get_autocommit") else driver.autocommit)

    def is_transactional(self) -> bool:
        """Whether writes on this connection belong to a transaction, instead of being autocommitted."""
        driver = self.driver
        if self.dialect == "sqlite":
            begins_itself = driver.isolation_level is not None and getattr(driver, "autocommit", None) is not True
            return bool(driver.in_transaction or begins_itself)
        if not self.has_autocommit():
            return True
        if self.dialect == "postgresql" and hasattr(driver, "info"):
            return bool(driver.info.transaction_status != 0)
        # Some drivers do not track a manual BEGIN. Probe with a savepoint, which works only inside a transaction.
        try:
            self.run("SAVEPOINT xcron")
            self.run("RELEASE SAVEPOINT xcron")
        except XcronError:
            raise
        except Exception:
            return False
        return True

"""The tables and statements of doc/reference/timers.md."""

import re
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ._connection import LOCK_TIMEOUT, Connection, Dialect, Row, error_codes
from ._errors import DatabaseSetupError

# The advisory lock that every SDK takes to create a table in PostgreSQL.
_CREATE_LOCK = 517097549678
# How long a callback waits for a key that another transaction holds, and how often it tries meanwhile in MySQL.
LOCK_WAIT_SECS = 1
LOCK_RETRY_SECS = 0.05
_FIND_TABLE = {
    "postgresql": "SELECT 1 FROM pg_class WHERE relname = '{table}' AND pg_table_is_visible(oid)",
    "mysql": "SELECT 1 FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = '{table}'",
    "sqlite": "SELECT 1 FROM sqlite_master WHERE name = '{table}'",
}


@dataclass(frozen=True)
class Table:
    """The definition of one of the SDK's tables.

    The key `id` comes before `own_columns`. After them comes `check_ms`: when background work should next look at the
    row.
    """

    name: str
    own_columns: tuple[str, ...]

    def __post_init__(self) -> None:
        if not re.fullmatch(r"[a-z_][a-z0-9_]{0,49}", self.name):
            raise ValueError("a table's name has up to 50 lower-case letters, digits and underscores")

    @property
    def columns(self) -> list[str]:
        return ["id", *(column.split()[0] for column in self.own_columns), "check_ms"]

    def schema(self, dialect: Dialect) -> list[str]:
        columns = "".join(f", {column} NOT NULL" for column in (*self.own_columns, "check_ms BIGINT"))
        create = f"CREATE TABLE IF NOT EXISTS {self.name} (id VARCHAR(255) PRIMARY KEY{columns}"
        if dialect == "mysql":
            return [f"{create}, INDEX {self.name}_check (check_ms)) ENGINE = InnoDB COLLATE = utf8mb4_bin"]
        return [f"{create})", f"CREATE INDEX IF NOT EXISTS {self.name}_check ON {self.name} (check_ms)"]


TIMERS = Table("xcron_timers", ("token VARCHAR(32)", "definition TEXT", "due_ms BIGINT", "arms INTEGER"))
RUNS = Table("xcron_runs", ("holder VARCHAR(32)", "generation BIGINT"))


class Rows:
    """Reads and writes one table within the transaction `tx`."""

    def __init__(self, tx: Any, table: Table) -> None:
        self.connection = tx if isinstance(tx, Connection) else Connection(tx)
        self.dialect = self.connection.dialect
        self.table = table
        self._columns = ", ".join(table.columns)

    def in_table(self, table: Table) -> Rows:
        """Returns access to another table within the same transaction."""
        return Rows(self.connection, table)

    def run(self, statement: str, *values: object) -> list[Row]:
        name = self.table.name
        try:
            return self.connection.run(statement.format(table=name), *values)
        except Exception as error:
            if re.search(rf"no such table: {name}|{name}['\"] does(n't| not) exist", str(error)):
                schema = ";\n".join(self.table.schema(self.dialect))
                raise DatabaseSetupError(f"the table {name} is missing. Create it with:\n{schema};") from error
            raise

    def create(self) -> None:
        # Check first: even with IF NOT EXISTS, CREATE INDEX waits for all current writers and blocks new ones.
        if self.run(_FIND_TABLE[self.dialect]):
            return
        if self.dialect == "postgresql":
            self.run(f"SELECT 1 FROM pg_advisory_xact_lock({_CREATE_LOCK})")
            if self.run(_FIND_TABLE[self.dialect]):
                return
        for statement in self.table.schema(self.dialect):
            self.run(statement)

    def lock(self, row: Row, also: str = "") -> Row:
        """Locks and returns the stored row with the same id, inserting the given row if there is none.

        Waits for any other transaction that is writing this id. PostgreSQL appends the value of the expression `also`.
        """
        insert = f"INSERT INTO {{table}} ({self._columns}) VALUES ({', '.join('?' * len(row))})"
        if self.dialect != "mysql":
            upsert = f"{insert} ON CONFLICT (id) DO UPDATE SET check_ms = {{table}}.check_ms"
            results = f"{self._columns}, {also}" if also and self.dialect == "postgresql" else self._columns
            return self.run(f"{upsert} RETURNING {results}", *row)[0]
        self.run(f"{insert} ON DUPLICATE KEY UPDATE check_ms = check_ms", *row)
        # FOR UPDATE reads the latest row. A plain SELECT would read the transaction's snapshot, which may be outdated.
        return self.run(f"SELECT {self._columns} FROM {{table}} WHERE id = ? FOR UPDATE", row[0])[0]

    def lock_quickly(self, id: str, seconds: float = LOCK_WAIT_SECS) -> Row | None:
        """Locks and returns the row with this id, if there is one or another transaction is about to commit one.

        Fails after `seconds`, except in SQLite, which keeps its busy timeout. If there is no row, the caller must not
        write in this transaction, because it holds a gap lock in MySQL.
        """
        if self.dialect == "mysql":
            return self._poll_lock(id, seconds)

        placeholder = (id, *(0 if "INT" in column else "" for column in self.table.own_columns), 0)
        if self.dialect == "postgresql":
            ((before,),) = self.run("SELECT current_setting('lock_timeout')")
            # If `lock` raises, lock_timeout need not be reset here, because the rollback restores it.
            self.run(f"SET LOCAL lock_timeout = {max(1, round(seconds * 1000))}")
            stored = self.lock(placeholder)
            self.run(f"SET LOCAL lock_timeout = '{before}'")
        else:
            stored = self.lock(placeholder)

        if not any(stored[1:]):
            self.delete(id)
            return None
        return stored

    def _poll_lock(self, id: str, seconds: float) -> Row | None:
        """Polls, because MySQL can limit a wait only through a session variable, which pins a proxy's connection."""
        self._stay_on_primary()
        deadline = time.monotonic() + seconds
        while True:
            try:
                return next(iter(self.read([id], " FOR UPDATE NOWAIT")), None)
            except Exception as error:
                if not error_codes(error) & LOCK_TIMEOUT or time.monotonic() >= deadline:
                    raise
            time.sleep(LOCK_RETRY_SECS)

    def _stay_on_primary(self) -> None:
        """Begins MySQL's transaction with a write that locks nothing.

        A proxy may send other reads than a plain `FOR UPDATE` to a replica until then. START TRANSACTION would do too,
        but would commit the transaction of a test that this one is nested in.
        """
        self.run("DELETE FROM {table} WHERE id IS NULL")

    def read(self, ids: Sequence[str], suffix: str = "") -> list[Row]:
        select = f"SELECT {self._columns} FROM {{table}} WHERE id IN ({', '.join('?' * len(ids))})"
        return self.run(select + suffix, *ids) if ids else []

    def try_lock(self, ids: Sequence[str]) -> list[Row]:
        """Locks and returns the rows with these ids, skipping any that another transaction has locked."""
        if self.dialect == "mysql":
            self._stay_on_primary()
        if self.dialect != "sqlite":
            return self.read(ids, " FOR UPDATE SKIP LOCKED")
        # SQLite has no row locks. This delete matches nothing, but takes the write lock of the whole database.
        self.delete("")
        return self.read(ids)

    def has_several_writers(self) -> bool:
        """Whether the server is a node of Galera, or of Group Replication with several primaries."""
        galera = "Variable_name = 'wsrep_on' AND Value = 'ON'"
        group = "Variable_name = 'group_replication_single_primary_mode' AND Value = 'OFF'"
        return self.dialect == "mysql" and bool(self.run(f"SHOW VARIABLES WHERE ({galera}) OR ({group})"))

    def due(self, before_ms: int, limit: int) -> list[Row]:
        select = f"SELECT {self._columns} FROM {{table}} WHERE check_ms < ? ORDER BY check_ms LIMIT {limit}"
        return self.run(select, before_ms)

    def update(self, row: Row) -> None:
        assignments = ", ".join(f"{column} = ?" for column in self.table.columns[1:])
        self.run(f"UPDATE {{table}} SET {assignments} WHERE id = ?", *row[1:], row[0])

    def set_checks(self, check_ms: Mapping[str, int]) -> None:
        """Sets `check_ms` of many rows, given by their ids, in one statement."""
        if not check_ms:
            return

        cases = " ".join(f"WHEN ? THEN {time:d}" for time in check_ms.values())
        ids = ", ".join("?" * len(check_ms))
        # MySQL may otherwise scan a small table, and wait for the locks of unrelated rows.
        hint = " FORCE INDEX (PRIMARY)" if self.dialect == "mysql" else ""
        self.run(f"UPDATE {{table}}{hint} SET check_ms = CASE id {cases} END WHERE id IN ({ids})", *check_ms, *check_ms)

    def delete(self, id: str) -> None:
        self.run("DELETE FROM {table} WHERE id = ?", id)

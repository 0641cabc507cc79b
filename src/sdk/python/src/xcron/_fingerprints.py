"""Identifies the database of a timer's row, so that a callback to another database is not taken for a cancellation.

These queries run in the application's transaction, which any error aborts in PostgreSQL. There they first ask the
catalog what they may read.
"""

import logging

from ._cache import Cache
from ._connection import Row, error_codes
from ._errors import DatabaseSetupError
from ._sql import RUNS, Rows
from ._sql_store import Entry
from ._timer_tasks import digest
from ._transactions import Transactions

log = logging.getLogger("xcron")

RECORD_PREFIX = "xcron-database-"
# The end of the year 9999, so that the SQL store never prunes a record.
NEVER_MS = 253_402_300_799_000
# MySQL's errors for a table and for a column that the user may not read.
ACCESS_DENIED = {"1142", "1143"}
SHARD_REMEDY = "Give each shard or tenant database its own Timers, with its own URL"

_IDENTIFY = {
    "mysql": "SELECT @@hostname, @@port, DATABASE()",
    "sqlite": "SELECT file FROM pragma_database_list WHERE name = 'main'",
    # The start time tells servers apart, so that the identifier of each is read only once.
    "postgresql": """SELECT current_database(),
        (SELECT nspname FROM pg_namespace n JOIN pg_class c ON relnamespace = n.oid
            WHERE c.oid = to_regclass('{table}')),
        has_function_privilege(to_regprocedure('pg_control_system()'), 'EXECUTE'),
        pg_postmaster_start_time()""",
}
_MAY_READ_RECORDS = "SELECT has_table_privilege(to_regclass('{table}'), 'SELECT')"


class Fingerprints:
    """Computes and records the fingerprints of the timers' table."""

    def __init__(self, database: Transactions) -> None:
        self._database = database
        self._system_identifiers: Cache[Row, str] = Cache()
        self._has_warned = False

    def of(self, rows: Rows) -> str:
        (values,) = rows.run(_IDENTIFY[rows.dialect])
        if rows.dialect == "postgresql":
            name, schema, may_read_identifier, _ = values
            identifier = self._system_identifier(rows, values) if may_read_identifier else ""
            values = (identifier, name, schema)
        return _fingerprint(values, rows)

    def record(self) -> str:
        """Returns the current fingerprint, and stores it with the data, where a failover or a restore keeps it."""
        fingerprint = self._database.run_internal(self.of)

        def insert(rows: Rows) -> None:
            records = rows.in_table(RUNS)
            if not records.read([RECORD_PREFIX + fingerprint]):
                records.lock(Entry(RECORD_PREFIX + fingerprint, "", 0, NEVER_MS))

        try:
            self._database.run_internal(insert)
        except Exception as error:
            self._warn(error)
        return fingerprint

    def create_table(self) -> None:
        try:
            self._database.run_internal(lambda rows: rows.in_table(RUNS).create())
        except Exception as error:
            self._warn(error)

    def require(self, rows: Rows, fingerprint: str) -> None:
        """Raises unless a callback's fingerprint is a current or former one of this database."""
        if fingerprint != self.of(rows) and not is_recorded(rows, fingerprint):
            raise DatabaseSetupError(
                f"the callback reached another database than the one in which its timer was scheduled. {SHARD_REMEDY}. "
                "If the database has only moved, make sure that the application can read and write the table xcron_runs"
            )

    def _system_identifier(self, rows: Rows, server: Row) -> str:
        if known := self._system_identifiers.get(server):
            return known

        ((identifier,),) = rows.run("SELECT system_identifier FROM pg_control_system()")
        return self._system_identifiers.add(server, str(identifier))

    def _warn(self, error: Exception) -> None:
        if not self._has_warned:
            log.warning("timers need the table xcron_runs to recognise their database after it has moved: %s", error)
        self._has_warned = True


def is_in_memory(rows: Rows, fingerprint: str) -> bool:
    return rows.dialect == "sqlite" and fingerprint == _fingerprint(("",), rows)


def is_recorded(rows: Rows, fingerprint: str) -> bool:
    """Whether `reconcile` has seen this data under the fingerprint. False without access to the table of records."""
    records = rows.in_table(RUNS)
    if rows.dialect == "postgresql" and records.run(_MAY_READ_RECORDS) != [(True,)]:
        return False

    try:
        return bool(records.read([RECORD_PREFIX + fingerprint]))
    except Exception as error:
        is_unusable = isinstance(error, DatabaseSetupError) or error_codes(error) & ACCESS_DENIED
        if rows.dialect == "postgresql" or not is_unusable:
            raise
        return False


def _fingerprint(values: Row, rows: Rows) -> str:
    # A connection can be set up to return text as bytes.
    texts = [value.decode(errors="replace") if isinstance(value, bytes) else str(value) for value in values]
    return digest("\n".join([*texts, rows.table.name]))

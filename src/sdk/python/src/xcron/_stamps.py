"""Tells the database of a timer from other databases, so that a misdirected callback is not taken for a cancellation.

A stamp is a random value that the SDK adds to the data from time to time, as a row of `xcron_runs`. Replicas and
backups have the stamps of their data, and a clone lacks the newer ones. Stamps sort by age, and "" stands for none.
"""

import re
import secrets

from ._connection import error_codes
from ._errors import DatabaseSetupError
from ._sql import RUNS, Rows
from ._sql_store import Entry
from ._timer_tasks import now_ms

ROW_PREFIX = "xcron-database-"
DAY_MS = 86_400_000
LIFETIME_MS = 90 * DAY_MS
RENEWAL_MS = 3_600_000
# An older stamp is in the snapshot of nearly every open transaction.
SETTLED_MS = 5000
# MySQL's errors for a table and for a column that the user may not read.
ACCESS_DENIED = {"1142", "1143"}
# Any error aborts a transaction in PostgreSQL, so the SDK asks this before it reads stamps there.
MAY_READ_STAMPS = f"has_table_privilege(to_regclass('{RUNS.name}'), 'SELECT')"

_STAMP = re.compile(r"s[0-9]{22}")


def new_stamp(after: str = "") -> str:
    """Returns a stamp that sorts behind `after`, even if the clock that made that one was ahead."""
    return f"s{max(now_ms(), _time_ms(after) + 1):013d}{secrets.randbelow(10**9):09d}"


def is_fresh(stamp: str) -> bool:
    return now_ms() - _time_ms(stamp) < RENEWAL_MS


def is_settled(stamp: str) -> bool:
    return now_ms() - _time_ms(stamp) >= SETTLED_MS


def newest_stamp(rows: Rows) -> str:
    return _last_between(rows, "s", "t")


def has_stamp(rows: Rows, stamp: str, lock: str = "") -> bool:
    return bool(rows.in_table(RUNS).read([ROW_PREFIX + stamp], lock))


def has_old_digests(rows: Rows) -> bool:
    """Whether the database has any of the hexadecimal digests that a stored task may carry in place of a stamp."""
    return bool(_last_between(rows, "0", "g"))


def add_stamp(rows: Rows, stamp: str) -> None:
    rows.in_table(RUNS).lock(Entry(ROW_PREFIX + stamp, "", 0, _time_ms(stamp) + LIFETIME_MS))


def is_unreadable(rows: Rows, error: Exception) -> bool:
    """Whether the table of stamps is missing or forbidden, and the transaction has survived that error."""
    is_unusable = isinstance(error, DatabaseSetupError) or bool(error_codes(error) & ACCESS_DENIED)
    return is_unusable and rows.dialect != "postgresql"


def require_stamp(rows: Rows, stamp: str) -> None:
    """Raises unless this database has the data in which a callback's timer was scheduled."""
    is_stamp = bool(_STAMP.fullmatch(stamp))
    if is_stamp and now_ms() - _time_ms(stamp) > LIFETIME_MS - DAY_MS:
        return

    # A stored task may have a hexadecimal digest instead, even if its database has no table that records it.
    is_known = not is_stamp
    try:
        if rows.dialect != "postgresql" or rows.run(f"SELECT {MAY_READ_STAMPS}") == [(True,)]:
            is_known = has_stamp(rows, stamp)
    except Exception as error:
        if not is_unreadable(rows, error):
            raise

    if not is_known:
        raise DatabaseSetupError(
            "the timer was scheduled in another database, or in data that this copy lacks. Point the application at "
            "the right database, and give each shard its own URL. If a restore has lost the timer's order, run: "
            "xcron task delete --prefix timer- --health retrying"
        )


def _last_between(rows: Rows, first: str, end: str) -> str:
    select = f"SELECT MAX(id) FROM {{table}} WHERE id >= '{ROW_PREFIX}{first}' AND id < '{ROW_PREFIX}{end}'"
    ((row_id,),) = rows.in_table(RUNS).run(select)
    # A connection can be set up to return text as bytes.
    text = row_id.decode() if isinstance(row_id, bytes) else row_id or ""
    return text.removeprefix(ROW_PREFIX)


def _time_ms(stamp: str) -> int:
    return int(stamp[1:14]) if _STAMP.fullmatch(stamp) else 0

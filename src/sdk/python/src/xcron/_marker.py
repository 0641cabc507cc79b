"""Replaces a timer's row with a marker while its handler runs, to notice a transaction that has ended meanwhile.

If the marker is missing after the handler, the transaction was rolled back. Just deleting the row would not show that,
because after a deadlock the winning `cancel` deletes it too.
"""

from ._connection import LOCK_TIMEOUT, SERIALIZATION_FAILURE, error_codes
from ._errors import XcronError
from ._handlers import KeyLockedError
from ._sql import Rows
from ._timer_tasks import TimerRow, now_ms

# If a handler wrongly commits its marker, `reconcile` removes the marker after this time. The marker must outlast the
# task's retries and its open failure, because a callback that finds no marker succeeds.
MARKER_MS = 30 * 86_400_000
MARKER_PREFIX = "xcron-running-"

_RENAME = "UPDATE {table} SET id = ?, token = '', check_ms = ? WHERE id = "
_IF_UNLOCKED = "(SELECT id FROM {table} WHERE id = ? AND token = ? FOR UPDATE SKIP LOCKED) RETURNING definition"


def place_marker(rows: Rows, key: str, token: str | None) -> TimerRow | None:
    """Marks and returns the timer of `key`, if there is one. If `token` is given, the timer must have that token."""
    expires_ms = now_ms() + MARKER_MS
    try:
        if token and rows.dialect == "postgresql":
            # Nearly every callback finds its row committed and unlocked, and then needs only one statement.
            renamed = rows.run(_RENAME + _IF_UNLOCKED, MARKER_PREFIX + token, expires_ms, key, token)
            if renamed:
                return TimerRow(key, token, *renamed[0])
        stored = TimerRow(*rows.lock_quickly(key) or [key])
    except Exception as error:
        if error_codes(error) & (LOCK_TIMEOUT | SERIALIZATION_FAILURE):
            raise KeyLockedError("another transaction holds the timer's key") from error
        raise

    if stored.token and token in (None, stored.token):
        rows.run(_RENAME + "?", MARKER_PREFIX + stored.token, expires_ms, key)
        return stored

    if token and rows.read([MARKER_PREFIX + token]):
        # A leftover marker means that the handler committed on its own in an earlier attempt. Calling the handler again
        # could repeat its writes, and a success would hide that some may be missing.
        raise XcronError(f"the handler of {key!r} has committed by itself: check whether its work is complete")
    return None


def remove_marker(rows: Rows, timer: TimerRow) -> bool:
    """Returns whether the marker was still there."""
    marker = MARKER_PREFIX + timer.token
    if rows.dialect != "mysql":
        return bool(rows.run("DELETE FROM {table} WHERE id = ? RETURNING id", marker))

    rows.delete(marker)
    return rows.connection.row_count > 0

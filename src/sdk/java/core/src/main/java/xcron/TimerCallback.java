package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.function.Function;

/** The transaction of a timer's callback. See "Locks" in doc/design/timers.md. */
record TimerCallback(Table<TimerRow> table, Fingerprints fingerprints, Function<String, Timers.TimerHandler> handlers) {
    /** Runs the handler and removes the timer. Returns false if no row has the token of the callback's body. */
    boolean run(Connection tx, JsonNode call) throws Exception {
        String key = call.path("key").asText();
        String token = call.path("token").asText();

        TimerRow stored = claim(tx, key, token);
        if (stored == null) {
            verifyAbsence(tx, token, call.path("database").asText(""));
            return false;
        }

        JsonNode definition = stored.parsed();
        try {
            Timers.TimerHandler handler = handlers.apply(definition.path("handler").asText());
            RollbackGuard.run(tx, () -> handler.handle(tx, new Timer(key, definition.path("body"))));
        } catch (Exception e) {
            e.addSuppressed(new XcronException("in the timer " + Json.tree(key), null));
            throw e;
        }

        table.removeMarker(tx, Table.markerId(token));
        return true;
    }

    /**
     * Renames the timer's row to a marker, whose absence after the handler reveals a rollback. The key stays locked,
     * but the handler can schedule it again. Returns a row with the timer's definition, or null if there is no timer.
     */
    private TimerRow claim(Connection tx, String key, String token) throws Exception {
        TimerRow marker = TimerRow.marker(token);

        // Nearly every due row is committed and unlocked, and PostgreSQL claims such a row in one statement.
        if (Dialect.of(tx) == Dialect.POSTGRESQL && !tx.getAutoCommit()) {
            List<TimerRow> claimed = lockOrBusy(tx, same -> table.updateUnlocked(same,
                    "id = ?, token = '', check_ms = ?", "id = ? AND token = ?",
                    List.of(marker.id(), marker.checkMs(), key, token)));
            if (!claimed.isEmpty()) {
                return claimed.get(0);
            }
        }

        // Waiting for a long transaction would tie up a connection that the application needs.
        Database.Work<TimerRow> lock = same -> table.lock(same, TimerRow.blank(key));
        TimerRow stored = lockOrBusy(tx, same -> Dialect.of(same).withShortLockWait(same, lock));
        if (stored.token().isEmpty()) {
            table.delete(tx, key);
            return null;
        }
        if (!stored.token().equals(token)) {
            return null;
        }

        table.replace(tx, key, marker);
        return stored;
    }

    private static <T> T lockOrBusy(Connection tx, Database.Work<T> lock) throws Exception {
        Dialect dialect = Dialect.of(tx);
        try {
            return lock.run(tx);
        } catch (SQLException e) {
            if (dialect.isLockTimeout(e) || Dialect.isConflict(e)) {
                throw new XcronException.Busy(409, "another transaction holds the timer's key", e);
            }
            throw e;
        }
    }

    /** Throws unless the missing row means that nothing is left to do. */
    private void verifyAbsence(Connection tx, String token, String fingerprint) throws SQLException {
        // A leftover marker means that the handler committed on its own in an earlier attempt. Calling the handler
        // again could repeat its writes, and a success would hide that some may be missing.
        if (!table.read(tx, List.of(Table.markerId(token)), "").isEmpty()) {
            throw new XcronException("the handler has committed by itself: check that its work is complete", null);
        }

        if (!fingerprint.isEmpty() && !fingerprint.equals(fingerprints.read(tx))) {
            fingerprints.requireRecorded(tx, fingerprint,
                    "the callback reached the wrong database: the timer was scheduled in another database");
        }
    }
}

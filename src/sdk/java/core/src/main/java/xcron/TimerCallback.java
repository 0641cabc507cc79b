package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;

/** The transaction of a timer's callback. See "Locks" in tests/conformance/protocol.md. */
record TimerCallback(Database database, Table<TimerRow> table, LockProbe locks,
        Map<String, Timers.TimerHandler> handlers) {
    /** How long a callback waits for its key. A longer wait would tie up a connection that the application needs. */
    private static final Duration KEY_WAIT = Duration.ofSeconds(1);
    private static final Duration KEY_POLL = Duration.ofMillis(50);

    private record Call(String key, String token, String stamp) { }

    /** Runs the handler and removes the timer. Returns false if no row has the token of the callback's body. */
    boolean run(JsonNode body, Watchdog watchdog) throws Exception {
        Call call = new Call(body.path("key").asText(), body.path("token").asText(), body.path("database").asText(""));

        return database.transaction(tx -> {
            boolean isSqlite = Dialect.of(tx) == Dialect.SQLITE;
            if (isSqlite) {
                watchdog.pause();
            } else {
                watchdog.beginStep();
            }

            TimerRow stored = Deadline.within(Deadline.OWN_STEP, tx, () -> claimOrVerifyAbsence(tx, call));
            if (stored == null) {
                return false;
            }

            String marker = Table.markerId(call.token);
            if (!isSqlite) {
                watchdog.beginHandler(tx, () -> locks.probe(marker, call.stamp) == LockProbe.State.FREE);
            }
            try {
                callHandler(tx, call, stored.parsed());
            } finally {
                if (!isSqlite) {
                    watchdog.beginStep();
                }
            }

            Deadline.within(Deadline.OWN_STEP, tx, () -> table.removeMarker(tx, marker));
            return true;
        });
    }

    private void callHandler(Connection tx, Call call, JsonNode definition) throws Exception {
        String name = definition.path("handler").asText();
        Timers.TimerHandler handler = handlers.get(name);
        if (handler == null) {
            throw removedHandler(name, call);
        }

        try {
            RollbackGuard.run(tx, () -> handler.handle(tx, new Timer(call.key, definition.path("body"))));
        } catch (Exception e) {
            e.addSuppressed(new XcronException("in the timer " + Json.tree(call.key), null));
            throw e;
        }
    }

    /** The remedy names the row, because reconcile would create a deleted task again. */
    private XcronException removedHandler(String name, Call call) {
        String condition = call.key.matches("[A-Za-z0-9._:/-]+")
                ? "id = '" + call.key + "'" : "token = '" + call.token.replace("'", "''") + "'";
        return new XcronException("this application has no timer handler \"" + name + "\". Deploy it again, or cancel "
                + "the timer: DELETE FROM " + table.name() + " WHERE " + condition, null);
    }

    private TimerRow claimOrVerifyAbsence(Connection tx, Call call) throws Exception {
        Dialect dialect = Dialect.of(tx);
        table.stayOnPrimary(tx);

        try {
            TimerRow stored = claim(tx, call);
            if (stored != null) {
                return stored;
            }
        } catch (SQLException e) {
            if (dialect.isLockTimeout(e) || Dialect.isConflict(e)) {
                throw new XcronException.Busy(409, "another transaction holds the timer's key", e);
            }
            throw e;
        }

        // A leftover marker means that the handler committed on its own in an earlier attempt. Calling the handler
        // again could repeat its writes, and a success would hide that some may be missing.
        if (!table.read(tx, List.of(Table.markerId(call.token)), "").isEmpty()) {
            throw new XcronException("the handler has committed by itself: check that its work is complete", null);
        }
        StampRows.require(tx, call.stamp);
        return null;
    }

    /**
     * Renames the timer's row to a marker, whose absence after the handler reveals a rollback. The key stays locked,
     * but the handler can schedule it again. Returns a row with the timer's definition, or null if there is no timer.
     */
    private TimerRow claim(Connection tx, Call call) throws Exception {
        Table.requireTransaction(tx);
        Dialect dialect = Dialect.of(tx);
        TimerRow marker = TimerRow.marker(call.token);

        // Nearly every due row is committed and unlocked, and PostgreSQL claims such a row in one statement.
        if (dialect == Dialect.POSTGRESQL) {
            List<TimerRow> claimed = table.updateUnlocked(tx, "id = ?, token = '', check_ms = ?",
                    "id = ? AND token = ?", List.of(marker.id(), marker.checkMs(), call.key, call.token));
            if (!claimed.isEmpty()) {
                return claimed.get(0);
            }
        }

        TimerRow stored = switch (dialect) {
            case POSTGRESQL -> lockInPostgresql(tx, call);
            case MYSQL -> lockInMysql(tx, call.key);
            case SQLITE -> lockByUpsert(tx, call.key);
        };
        if (stored.token().isEmpty() || !stored.token().equals(call.token)) {
            return null;
        }

        table.replace(tx, call.key, marker);
        return stored;
    }

    /** Returns a row without a token if the key has no timer. */
    private TimerRow lockByUpsert(Connection tx, String key) throws SQLException {
        TimerRow stored = table.lock(tx, TimerRow.blank(key));
        if (stored.token().isEmpty()) {
            table.delete(tx, key);
        }
        return stored;
    }

    private TimerRow lockInPostgresql(Connection tx, Call call) throws SQLException {
        String before = Dialect.execute(tx, "SELECT current_setting('lock_timeout')");
        Dialect.execute(tx, "SET LOCAL lock_timeout = " + KEY_WAIT.toMillis());

        TimerRow stored = lockByUpsert(tx, call.key);
        if (stored.token().equals(call.token)) {
            // The handler gets the application's setting back.
            Dialect.execute(tx, "SET LOCAL lock_timeout = '" + before + "'");
        }
        return stored;
    }

    /**
     * Polls, because RDS Proxy pins a connection that changes its lock timeout. Without a row, the transaction holds a
     * gap lock, so any insert of its own could deadlock with a checkout.
     */
    private TimerRow lockInMysql(Connection tx, String key) throws SQLException, InterruptedException {
        TimerRow blank = TimerRow.blank(key);
        long beganNanos = System.nanoTime();

        while (true) {
            try {
                return table.lockAtOnce(tx, key).stream().findFirst().orElse(blank);
            } catch (SQLException e) {
                if (!Dialect.MYSQL.isLockTimeout(e) || System.nanoTime() - beganNanos > KEY_WAIT.toNanos()) {
                    throw e;
                }
            }
            Thread.sleep(KEY_POLL.toMillis());
        }
    }
}

package xcron;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;

/** Tests, on a connection of the SDK's own, whether another transaction has locked a row. Not for SQLite. */
record LockProbe(InternalTransactions database, Table<TimerRow> table) {
    enum State {
        UNKNOWN, HELD, FREE,
        /** The probe has reached a database without the other transaction's stamp. */
        IN_OTHER_DATA
    }

    /** Ends the probe's transaction with a rollback, because it may have inserted a row or met an error. */
    @SuppressWarnings("serial")
    private static final class Result extends Exception {
        private final State state;

        Result(State state) {
            super(null, null, false, false);
            this.state = state;
        }
    }

    /** {@code stamp} is one of the row's database, or "". */
    State probe(String id, String stamp) {
        try {
            return database.onPrimary(table, tx -> {
                throw new Result(read(tx, id, stamp));
            });
        } catch (Result result) {
            return result.state;
        } catch (Exception e) {
            Background.LOG.log(Level.DEBUG, "a lock could not be tested", e);
            return State.UNKNOWN;
        }
    }

    private State read(Connection tx, String id, String stamp) throws SQLException {
        if (!stamp.isEmpty() && !StampRows.has(tx, stamp)) {
            return State.IN_OTHER_DATA;
        }

        Dialect dialect = Dialect.of(tx);
        try {
            if (dialect == Dialect.MYSQL) {
                table.lockAtOnce(tx, id);
            } else {
                Dialect.execute(tx, "SET LOCAL lock_timeout = '50ms'");
                table.lock(tx, TimerRow.blank(id));
            }
            return State.FREE;
        } catch (SQLException e) {
            if (dialect.isLockTimeout(e)) {
                return State.HELD;
            }
            throw e;
        }
    }
}

package xcron;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;

/** Tests, on a connection of the SDK's own, whether another transaction has locked a row. Not for SQLite. */
record LockProbe(InternalTransactions database, Table<TimerRow> table) {
    /** Returns a row in Galera, and in Group Replication with several primaries. */
    private static final String SHOW_SEVERAL_WRITERS = "SHOW VARIABLES WHERE (Variable_name = 'wsrep_on' AND "
            + "Value = 'ON') OR (Variable_name = 'group_replication_single_primary_mode' AND Value = 'OFF')";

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
                // With several writers, the probe may have reached one that does not see the lock.
                return Dialect.execute(tx, SHOW_SEVERAL_WRITERS) == null ? State.FREE : State.UNKNOWN;
            }

            Dialect.execute(tx, "SET LOCAL lock_timeout = '50ms'");
            table.lock(tx, TimerRow.blank(id));
            return State.FREE;
        } catch (SQLException e) {
            if (dialect.isLockTimeout(e)) {
                return State.HELD;
            }
            throw e;
        }
    }
}

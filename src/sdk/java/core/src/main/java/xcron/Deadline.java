package xcron;

import java.net.SocketTimeoutException;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.time.Duration;
import java.util.regex.Pattern;

/**
 * Limits how long a connection waits for each response of its database, until this object is closed. Only
 * implementations of {@link Database} need it, for beginning and ending their transactions.
 *
 * <p>This is JDBC's network timeout, at which the driver closes the connection, and the pool then discards it. A query
 * timeout would not do, because it only asks the silent server to cancel the statement. PostgreSQL also gets
 * a {@link Cancellation}.
 */
public final class Deadline implements AutoCloseable {
    static final Duration OWN_STEP = Duration.ofSeconds(10);
    /** A statement in the caller's transaction gets longer, because it may wait for a running handler. */
    static final Duration CALLER_STATEMENT = Duration.ofMinutes(1);
    private static final int UNCHANGED = -1;
    private static final Pattern HINTED_VERB = Pattern.compile("^(SELECT|INSERT|UPDATE|DELETE) ");

    /** The database did not respond in time, and the connection is closed. */
    @SuppressWarnings("serial")
    static final class Passed extends SQLTransientConnectionException {
        Passed(Duration limit, Throwable cause) {
            super("the database did not respond within " + limit.toSeconds() + " s", "08006", cause);
        }
    }

    interface Statements<T, E extends Exception> {
        T run() throws SQLException, E;
    }

    private final Connection connection;
    private final Duration limit;
    /** The application's timeout, or {@link #UNCHANGED} if that is shorter or the driver has none. */
    private int beforeMs = UNCHANGED;
    /** Whether this covers one step, such as a commit. Otherwise each statement has its own {@link Cancellation}. */
    private final boolean isOneStep;
    private Cancellation cancellation;
    private boolean hasCancelled;

    private Deadline(Connection connection, Duration limit, boolean isOneStep) {
        this.connection = connection;
        this.limit = limit;
        this.isOneStep = isOneStep;
        impose();
    }

    /** Starts the limit of ten seconds for one step, unless the connection has a shorter one. */
    public static Deadline start(Connection connection) {
        return new Deadline(connection, OWN_STEP, true);
    }

    static <T, E extends Exception> T within(Duration limit, Connection tx, Statements<T, E> statements)
            throws SQLException, E {
        try (Deadline deadline = new Deadline(tx, limit, false)) {
            return deadline.explaining(statements);
        }
    }

    /**
     * Makes MySQL stop waiting for a table's lock a second after the connection's deadline, because it ignores a closed
     * socket. For other databases, and without a deadline, the statement stays as it is.
     */
    static String withLockWaitHint(Connection tx, String sql) throws SQLException {
        int limitMs = Dialect.of(tx) == Dialect.MYSQL ? networkTimeoutMs(tx) : 0;
        if (limitMs <= 0) {
            return sql;
        }

        String hint = "/*+ SET_VAR(lock_wait_timeout=" + (Math.ceilDiv(limitMs, 1_000) + 1) + ") */";
        return HINTED_VERB.matcher(sql).replaceFirst("$1 " + hint + " ");
    }

    private static int networkTimeoutMs(Connection tx) {
        try {
            return tx.getNetworkTimeout();
        } catch (SQLException | UnsupportedOperationException e) {
            // The driver has no network timeout, so no deadline closes its socket.
            return 0;
        }
    }

    /**
     * Closes this object, and throws if it has cancelled its step. Call it after a commit: one that waits for a standby
     * returns normally when it is cancelled, although a failover could still lose it.
     */
    public void confirm() throws SQLException {
        close();
        if (hasCancelled) {
            throw new Passed(limit, null);
        }
    }

    /** Gives the next step its own time. */
    void restart() throws SQLException {
        confirm();
        impose();
    }

    /** Runs the application's work with the connection's own timeout. */
    <T> T liftedFor(Database.Work<T> work) throws Exception {
        close();
        try {
            return work.run(connection);
        } finally {
            impose();
        }
    }

    private <T, E extends Exception> T explaining(Statements<T, E> statements) throws SQLException, E {
        try {
            return statements.run();
        } catch (SQLException e) {
            boolean isTimeout = Errors.causes(e).stream().anyMatch(SocketTimeoutException.class::isInstance);
            throw isTimeout && beforeMs != UNCHANGED && !(e instanceof Passed) ? new Passed(limit, e) : e;
        }
    }

    private void impose() {
        try {
            int currentMs = connection.getNetworkTimeout();
            if (currentMs <= 0 || currentMs > limit.toMillis()) {
                connection.setNetworkTimeout(Runnable::run, (int) limit.toMillis());
                beforeMs = Math.max(currentMs, 0);
            }
        } catch (SQLException | UnsupportedOperationException e) {
            // The driver has no network timeout, or the connection is closed and its next statement fails anyway.
        }

        if (isOneStep) {
            cancellation = new Cancellation(connection);
        }
    }

    /** Gives the connection its own timeout back. */
    @Override
    public void close() {
        if (cancellation != null) {
            cancellation.close();
            hasCancelled |= cancellation.isRequested();
            cancellation = null;
        }

        try {
            if (beforeMs != UNCHANGED) {
                connection.setNetworkTimeout(Runnable::run, beforeMs);
            }
        } catch (SQLException e) {
            // The connection is closed, so nobody uses it again.
        }
        beforeMs = UNCHANGED;
    }
}

package xcron;

import java.net.SocketTimeoutException;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.time.Duration;

/**
 * Limits how long a connection waits for each response of its database, until this object is closed. Only
 * implementations of {@link Database} need it, for beginning and ending their transactions.
 *
 * <p>This is JDBC's network timeout, at which the driver closes the connection, and the pool then discards it. A query
 * timeout would not do, because it only asks the silent server to cancel the statement.
 */
public final class Deadline implements AutoCloseable {
    static final Duration OWN_STEP = Duration.ofSeconds(10);
    /** A statement in the caller's transaction gets longer, because it may wait for a running handler. */
    static final Duration CALLER_STATEMENT = Duration.ofMinutes(1);
    private static final int UNCHANGED = -1;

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

    private Deadline(Connection connection, Duration limit) {
        this.connection = connection;
        this.limit = limit;
        impose();
    }

    /** Starts the limit of ten seconds, unless the connection has a shorter one. */
    public static Deadline start(Connection connection) {
        return new Deadline(connection, OWN_STEP);
    }

    static <T, E extends Exception> T within(Duration limit, Connection tx, Statements<T, E> statements)
            throws SQLException, E {
        try (Deadline deadline = new Deadline(tx, limit)) {
            return deadline.explaining(statements);
        }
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
            throw isTimeout && beforeMs != UNCHANGED ? new Passed(limit, e) : e;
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
    }

    /** Gives the connection its own timeout back. */
    @Override
    public void close() {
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

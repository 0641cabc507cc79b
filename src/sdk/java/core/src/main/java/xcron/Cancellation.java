package xcron;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;

/**
 * Cancels a statement in PostgreSQL shortly before the connection's network timeout, unless this object is closed
 * first. PostgreSQL does not notice a closed socket while a statement waits, so each {@link Deadline} would leave a
 * server process behind. The request must come before the timeout, because the driver then closes the connection, and
 * neither it nor a pooler can cancel anything afterwards.
 */
final class Cancellation implements AutoCloseable {
    private static final double TIMEOUT_SHARE = 0.9;
    /** How long to wait for the server's acknowledgement, once the statement has ended. */
    private static final Duration REQUEST_WAIT = Duration.ofSeconds(2);

    private final Connection connection;
    private Duration timeout;
    private Future<?> alarm;
    /** Null unless the alarm has gone off. */
    private CompletableFuture<Void> request;
    private boolean isClosed;

    Cancellation(Connection connection) {
        this.connection = connection;

        try {
            Connection postgresql = Drivers.postgresql(connection);
            if (postgresql != null && postgresql.getNetworkTimeout() > 0) {
                timeout = Duration.ofMillis(postgresql.getNetworkTimeout());
                Duration delay = Duration.ofMillis((long) (timeout.toMillis() * TIMEOUT_SHARE));
                alarm = Background.alarm(delay, () -> send(postgresql));
            }
        } catch (SQLException e) {
            // The connection is closed, so its next statement fails anyway.
        }
    }

    /** Runs one statement. */
    static <T> T around(Connection tx, Deadline.Statements<T, RuntimeException> statement) throws SQLException {
        Cancellation cancellation = new Cancellation(tx);
        T result;
        try (cancellation) {
            result = statement.run();
        } catch (SQLException e) {
            throw cancellation.isRequested() ? new Deadline.Passed(cancellation.timeout, e) : e;
        }

        if (cancellation.isRequested()) {
            throw new Deadline.Passed(cancellation.timeout, null);
        }
        return result;
    }

    /** Whether the statement has been cancelled. A commit that waits for a standby then still returns normally. */
    synchronized boolean isRequested() {
        return request != null;
    }

    private synchronized void send(Connection postgresql) {
        if (!isClosed) {
            // The server may be silent, which must not delay other alarms.
            request = CompletableFuture.runAsync(() -> Drivers.cancelStatement(postgresql),
                    task -> Background.outside(task).start());
        }
    }

    /** After a request, this cuts the connection, because a late request could end someone else's statement. */
    @Override
    public void close() {
        synchronized (this) {
            isClosed = true;
        }
        if (alarm != null) {
            alarm.cancel(false);
        }
        if (request == null) {
            return;
        }

        if (!Background.await(request, REQUEST_WAIT)) {
            Background.LOG.log(Level.WARNING, "PostgreSQL has not acknowledged the cancel request for a statement "
                    + "that passed its deadline");
        }
        Drivers.cut(connection);
    }
}

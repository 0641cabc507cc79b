package xcron.spring;

import java.sql.Connection;
import java.sql.SQLException;
import org.springframework.core.Ordered;
import org.springframework.transaction.TransactionSystemException;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import xcron.Deadline;

/**
 * Puts a {@link Deadline} on the transaction manager's own statements. The application's hooks run between those, and
 * may take any time, like its handler.
 */
final class TransactionDeadline implements AutoCloseable {
    private final Connection connection;
    private Deadline deadline;

    TransactionDeadline(Connection connection) {
        this.connection = connection;
    }

    void start() {
        if (deadline == null) {
            deadline = Deadline.start(connection);
        }
    }

    /** Lifts the deadline, and starts it again for only the commit or rollback of the current transaction. */
    void limitOnlyTheEnd() {
        close();
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
            @Override
            public int getOrder() {
                return Ordered.HIGHEST_PRECEDENCE;
            }

            @Override
            public void beforeCompletion() {
                start();
            }

            @Override
            public void afterCommit() {
                confirmCommit();
            }

            @Override
            public void afterCompletion(int status) {
                close();
            }
        });
    }

    private void confirmCommit() {
        try {
            deadline.confirm();
        } catch (SQLException e) {
            throw new TransactionSystemException("the commit has passed its deadline", e);
        } finally {
            close();
        }
    }

    /** Starts the deadline after the hooks that are registered so far, for the manager's reset of the connection. */
    void startAfterHooks() {
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
            @Override
            public void afterCompletion(int status) {
                start();
            }
        });
    }

    @Override
    public void close() {
        if (deadline != null) {
            deadline.close();
        }
        deadline = null;
    }
}

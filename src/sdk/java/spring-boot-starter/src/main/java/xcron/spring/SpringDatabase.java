package xcron.spring;

import java.sql.Connection;
import javax.sql.DataSource;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.jdbc.datasource.DelegatingDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import xcron.Database;

/** Transactions of Spring's own manager, which JdbcTemplate, JPA and {@code @Transactional} methods join. */
record SpringDatabase(DataSource source, PlatformTransactionManager manager) implements Database {
    @Override
    public <T> T transaction(Work<T> work) throws Exception {
        TransactionDefinition definition = TransactionDefinition.withDefaults();
        if (isInTransaction()) {
            return transaction(definition, work);
        }
        if (!takesBoundConnection()) {
            return transaction(definition, tx -> {
                new TransactionDeadline(tx).limitOnlyTheEnd();
                return work.run(tx);
            });
        }

        // In MySQL, the manager's first and last steps go to the server too: turning auto-commit off and on.
        try (Connection connection = source.getConnection();
                TransactionDeadline deadline = new TransactionDeadline(connection)) {
            deadline.start();
            TransactionSynchronizationManager.bindResource(source, new ConnectionHolder(connection));
            try {
                return transaction(definition, tx -> {
                    deadline.limitOnlyTheEnd();
                    try {
                        return work.run(tx);
                    } finally {
                        deadline.startAfterHooks();
                    }
                });
            } finally {
                TransactionSynchronizationManager.unbindResource(source);
            }
        }
    }

    private boolean isInTransaction() {
        return TransactionSynchronizationManager.isActualTransactionActive()
                || TransactionSynchronizationManager.hasResource(source);
    }

    /**
     * Whether the manager can be given a connection. That of JPA refuses one. A subclass or a lazy data source may
     * choose its database only when the transaction begins.
     */
    private boolean takesBoundConnection() {
        boolean isPlain = manager.getClass() == JdbcTransactionManager.class
                || manager.getClass() == DataSourceTransactionManager.class;
        return isPlain && ((DataSourceTransactionManager) manager).getDataSource() == source
                && !(source instanceof DelegatingDataSource);
    }

    /**
     * Runs the work in a transaction. Unlike Spring's default, a checked exception also rolls back, because the run
     * will be retried.
     */
    <T> T transaction(TransactionDefinition definition, Work<T> work) throws Exception {
        TransactionStatus status = manager.getTransaction(definition);
        T result;
        try {
            result = join(work);
            // JPA would otherwise send the handler's writes with the commit, which has a deadline.
            if (status.isNewTransaction() && !status.isRollbackOnly()) {
                status.flush();
            }
        } catch (Exception | Error e) {
            try {
                manager.rollback(status);
            } catch (RuntimeException failedRollback) {
                // On a closed connection the rollback fails too, which must not hide the cause.
                e.addSuppressed(failedRollback);
            }
            throw e;
        }
        manager.commit(status);
        return result;
    }

    <T> T join(Work<T> work) throws Exception {
        // Require a Spring transaction: a pool with auto-commit off would hand out a connection that nobody commits.
        if (!TransactionSynchronizationManager.isActualTransactionActive()
                || !TransactionSynchronizationManager.hasResource(source)) {
            throw new IllegalStateException("there is no transaction, so this would not commit with your writes: "
                    + "call it in a @Transactional method, which is itself called through its bean");
        }
        Connection tx = DataSourceUtils.getConnection(source);
        try {
            return work.run(tx);
        } finally {
            DataSourceUtils.releaseConnection(tx, source);
        }
    }
}

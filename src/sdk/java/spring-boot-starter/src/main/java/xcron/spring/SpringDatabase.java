package xcron.spring;

import java.sql.Connection;
import javax.sql.DataSource;
import org.springframework.jdbc.datasource.DataSourceUtils;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import xcron.Database;

/** Transactions of Spring's own manager, which JdbcTemplate, JPA and {@code @Transactional} methods join. */
record SpringDatabase(DataSource source, PlatformTransactionManager manager) implements Database {
    @Override
    public <T> T transaction(Work<T> work) throws Exception {
        return transaction(TransactionDefinition.withDefaults(), work);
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
        } catch (Exception | Error e) {
            manager.rollback(status);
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

package xcron;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import javax.sql.DataSource;

/** Plain JDBC transactions. */
record JdbcDatabase(DataSource source) implements Database {
    @Override
    public <T> T transaction(Work<T> work) throws Exception {
        try (Connection tx = source.getConnection(); Deadline deadline = Deadline.start(tx)) {
            boolean hadAutoCommit = tx.getAutoCommit();
            tx.setAutoCommit(false);

            try {
                T result = deadline.liftedFor(work);
                tx.commit();
                deadline.restart();
                restoreAutoCommit(tx, hadAutoCommit);
                return result;
            } catch (Exception | Error e) {
                try {
                    tx.rollback();
                    restoreAutoCommit(tx, hadAutoCommit);
                } catch (SQLException failedRollback) {
                    e.addSuppressed(failedRollback);
                }
                throw e;
            }
        }
    }

    /** A pool would do this too, but without a deadline. */
    private static void restoreAutoCommit(Connection tx, boolean hadAutoCommit) {
        try {
            tx.setAutoCommit(hadAutoCommit);
        } catch (SQLException e) {
            Background.LOG.log(Level.DEBUG, "auto-commit was not restored after the transaction had ended", e);
        }
    }
}

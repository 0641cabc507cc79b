package xcron;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import org.sqlite.ProgressHandler;
import org.sqlite.SQLiteCommitListener;
import org.sqlite.SQLiteConnection;

/**
 * Stops a handler from writing after SQLite has rolled its transaction back, as on a full disk or with
 * {@code ON CONFLICT ROLLBACK}. The driver does not notice such a rollback, so each later statement would commit by
 * itself, and the retry would repeat it. The other databases need no guard: PostgreSQL rejects the later statements,
 * and MySQL puts them into a new transaction.
 */
final class RollbackGuard {
    static final String MESSAGE = "the handler's transaction was rolled back: do not swallow a database error";

    private static final boolean HAS_DRIVER =
            RollbackGuard.class.getResource("/org/sqlite/SQLiteCommitListener.class") != null;

    interface Call {
        void run() throws Exception;
    }

    private RollbackGuard() { }

    static void run(Connection tx, Call handler) throws Exception {
        if (HAS_DRIVER && Dialect.of(tx) == Dialect.SQLITE && tx.isWrapperFor(SQLiteConnection.class)) {
            new Listener(tx.unwrap(SQLiteConnection.class)).guard(handler);
        } else {
            handler.run();
        }
    }

    /** A class of its own, so that an application without SQLite's driver never loads the driver's types. */
    private static final class Listener extends ProgressHandler implements SQLiteCommitListener {
        private final SQLiteConnection connection;
        private boolean isRolledBack;

        Listener(SQLiteConnection connection) {
            this.connection = connection;
        }

        void guard(Call handler) throws Exception {
            connection.addCommitListener(this);
            try {
                handler.run();
            } catch (Exception e) {
                throw isRolledBack ? new XcronException(MESSAGE, e) : e;
            } finally {
                connection.removeCommitListener(this);
                if (isRolledBack) {
                    clearHandler(connection);
                    // The driver's rollback needs a transaction. Otherwise it leaves the connection in auto-commit.
                    // Unlike BEGIN, a savepoint also succeeds if the handler has already begun another one.
                    Dialect.execute(connection, "SAVEPOINT xcron_rolled_back");
                }
            }

            if (isRolledBack) {
                throw new XcronException(MESSAGE, null);
            }
        }

        @Override
        public void onCommit() { }

        @Override
        public void onRollback() {
            if (isRolledBack) {
                return;
            }

            isRolledBack = true;
            try {
                setHandler(connection, 1, this);
            } catch (SQLException e) {
                Background.LOG.log(Level.ERROR, "a handler can still write after its rollback", e);
            }
        }

        /** Interrupts every statement at its first instruction. */
        @Override
        protected int progress() {
            return 1;
        }
    }
}

package xcron;

import java.sql.SQLException;
import java.util.concurrent.ThreadLocalRandom;

/**
 * Runs the SDK's own transactions, which contain no handler and so may be repeated after a conflict. On PostgreSQL
 * they are READ COMMITTED, because at SERIALIZABLE their reads could abort a handler's transaction.
 */
record InternalTransactions(Database database) implements Database {
    private static final int ATTEMPTS_MAX = 5;
    /** PostgreSQL's error when the application's {@link Database} has already run a query in the transaction. */
    private static final String TOO_LATE_TO_SET_LEVEL = "25001";

    @Override
    public <T> T transaction(Work<T> work) throws Exception {
        Work<T> next = tx -> {
            if (Dialect.of(tx) == Dialect.POSTGRESQL) {
                Dialect.execute(tx, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED");
            }
            return work.run(tx);
        };
        for (int attempt = 1;; attempt++) {
            try {
                return database.transaction(next);
            } catch (SQLException e) {
                if (next != work && TOO_LATE_TO_SET_LEVEL.equals(e.getSQLState())) {
                    next = work;
                } else if (Dialect.isConflict(e) && attempt < ATTEMPTS_MAX) {
                    Thread.sleep(ThreadLocalRandom.current().nextLong(20L * attempt));
                } else {
                    throw e;
                }
            }
        }
    }
}

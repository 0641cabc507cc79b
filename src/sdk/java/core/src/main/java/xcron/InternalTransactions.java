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
        boolean maySetLevel = true;
        for (int attempt = 1;; attempt++) {
            try {
                return attempt(work, maySetLevel);
            } catch (SQLException e) {
                if (maySetLevel && TOO_LATE_TO_SET_LEVEL.equals(e.getSQLState())) {
                    maySetLevel = false;
                } else if (Dialect.isConflict(e) && attempt < ATTEMPTS_MAX) {
                    Thread.sleep(ThreadLocalRandom.current().nextLong(20L * attempt));
                } else {
                    throw e;
                }
            }
        }
    }

    /** Like {@link #transaction}, for work whose reads of the table must not go to a replica. */
    <T> T onPrimary(Table<?> table, Work<T> work) throws Exception {
        return transaction(tx -> {
            table.stayOnPrimary(tx);
            return work.run(tx);
        });
    }

    private <T> T attempt(Work<T> work, boolean maySetLevel) throws Exception {
        return database.transaction(tx -> Deadline.within(Deadline.OWN_STEP, tx, () -> {
            if (maySetLevel && Dialect.of(tx) == Dialect.POSTGRESQL) {
                Dialect.execute(tx, "SET LOCAL transaction_isolation = 'read committed'");
            }
            return work.run(tx);
        }));
    }
}

package xcron;

import java.sql.Connection;
import javax.sql.DataSource;

/** The application's database, in which {@code Timers} and {@code SqlStore} begin their own transactions. */
public interface Database {
    /** Code that runs inside one transaction. */
    @FunctionalInterface
    interface Work<T> {
        T run(Connection tx) throws Exception;
    }

    /**
     * Runs the work in a new transaction. Commits if the work returns, and rolls back if it throws. Give the beginning
     * and the end a {@link Deadline}.
     */
    <T> T transaction(Work<T> work) throws Exception;

    /** Returns a database that uses plain JDBC transactions on connections from {@code source}. */
    static Database of(DataSource source) {
        return new JdbcDatabase(source);
    }
}

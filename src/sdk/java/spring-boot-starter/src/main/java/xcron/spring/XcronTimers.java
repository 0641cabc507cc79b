package xcron.spring;

import java.sql.SQLException;
import org.springframework.jdbc.UncategorizedSQLException;
import org.springframework.jdbc.core.JdbcTemplate;
import xcron.Database;
import xcron.Definition;
import xcron.Timers;

/** Timers that commit or roll back with the current {@code @Transactional} method. */
public class XcronTimers implements AutoCloseable {
    private final Timers timers;
    private final SpringDatabase database;

    XcronTimers(Timers timers, SpringDatabase database) {
        this.timers = timers;
        this.database = database;
    }

    /**
     * Sets or replaces the timer for the key. {@code handler} names an {@link XcronTimer}. Works even while xcron is
     * down.
     */
    public void schedule(String key, String handler, Definition when) {
        join(tx -> {
            timers.schedule(tx, key, handler, when);
            return null;
        });
    }

    /**
     * Removes the timer of the key. Returns false if there is none, as after its handler has run. Call it before you
     * lock what the handler writes, or the two can deadlock.
     */
    public boolean cancel(String key) {
        return join(tx -> timers.cancel(tx, key));
    }

    /** Returns the underlying timers, whose methods take a JDBC connection instead of using Spring's transaction. */
    public Timers unwrap() {
        return timers;
    }

    @Override
    public void close() {
        timers.close();
    }

    private <T> T join(Database.Work<T> work) {
        try {
            return database.join(work);
        } catch (SQLException e) {
            // Translate to Spring's exception types, so that the application's retry logic recognizes a deadlock.
            var translated = new JdbcTemplate(database.source()).getExceptionTranslator().translate("timer", null, e);
            throw translated == null ? new UncategorizedSQLException("timer", null, e) : translated;
        } catch (Exception e) {
            throw e instanceof RuntimeException unchecked ? unchecked : new IllegalStateException(e);
        }
    }
}

package xcron.spring;

import java.sql.SQLException;
import java.util.Map;
import org.springframework.jdbc.UncategorizedSQLException;
import org.springframework.jdbc.core.JdbcTemplate;
import xcron.Database;
import xcron.Definition;
import xcron.Timers;

/** Timers that commit or roll back with the current {@code @Transactional} method. */
public class XcronTimers implements AutoCloseable {
    private final Map<String, Timers> byRoute;
    private final XcronShards<?> shards;
    private final SpringDatabase database;

    XcronTimers(Map<String, Timers> byRoute, XcronShards<?> shards, SpringDatabase database) {
        this.byRoute = byRoute;
        this.shards = shards;
        this.database = database;
    }

    /**
     * Sets or replaces the timer for the key. {@code handler} names an {@link XcronTimer}. Works even while xcron is
     * down. Behind a routing data source, list each database in {@link XcronShards}. The timers of any other database
     * cannot run: either this method throws, or their callbacks fail.
     */
    public void schedule(String key, String handler, Definition when) {
        join(tx -> {
            unwrap().schedule(tx, key, handler, when);
            return null;
        });
    }

    /**
     * Removes the timer of the key. Returns false if there is none, as after its handler has run. Call it before you
     * lock what the handler writes, or the two can deadlock.
     */
    public boolean cancel(String key) {
        return join(tx -> unwrap().cancel(tx, key));
    }

    /**
     * Returns the underlying timers, whose methods take a JDBC connection instead of using Spring's transaction. With
     * {@link XcronShards}, these are the timers of the current shard.
     */
    public Timers unwrap() {
        return byRoute.get(shards.currentRoute());
    }

    Map<String, Timers> byRoute() {
        return byRoute;
    }

    @Override
    public void close() {
        byRoute.values().forEach(Timers::close);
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

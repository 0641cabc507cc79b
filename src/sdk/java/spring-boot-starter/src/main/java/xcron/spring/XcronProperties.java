package xcron.spring;

import java.time.Duration;
import java.util.Set;
import java.util.function.Supplier;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.core.env.Environment;
import xcron.Timers;

/** The starter's {@code xcron.*} settings. The README describes each. */
@ConfigurationProperties("xcron")
record XcronProperties(
        @DefaultValue("true") boolean enabled,
        @DefaultValue("http://127.0.0.1:8000") String api,
        @DefaultValue("") String token,
        @DefaultValue("") String caFile,
        @DefaultValue("") String namespace,
        @DefaultValue("") String url,
        @DefaultValue("") String signWith,
        @DefaultValue("") String secret,
        @DefaultValue("sql") Store store,
        boolean createTables,
        @DefaultValue("15s") Duration lease,
        @DefaultValue("10s") Duration grace,
        @DefaultValue("1") int batchConcurrency,
        @DefaultValue Set<String> uncheckedHandlers,
        @DefaultValue TimerSettings timers) {
    static final String PATH = "/xcron/";

    enum Store { SQL, MEMORY }

    /** The {@code xcron.timers.*} settings. Null means the default. */
    record TimerSettings(Duration timeout, Duration reconcileEvery, String table, Integer concurrency) {
        Timers.Options options() {
            return new Timers.Options(timeout, reconcileEvery, table);
        }
    }

    /**
     * Returns a supplier of the route's callback URL. The URL is resolved lazily, because a test's port is known only
     * once its server runs.
     */
    Supplier<String> urlOf(String route, Environment environment) {
        require(url.matches("https?://.+"), "xcron.url to the URL at which xcron reaches this application");
        require(!signWith.isEmpty(), "xcron.sign-with to a name for this application's signing secret");
        return () -> environment.resolveRequiredPlaceholders(url).replaceAll("/+$", "") + PATH + route;
    }

    static void require(boolean isSet, String what) {
        if (!isSet) {
            throw new IllegalStateException("set " + what);
        }
    }

    /** Omits the token and the secret, to keep them out of logs. */
    @Override
    public String toString() {
        return "XcronProperties[" + api + "]";
    }
}

package xcron.spring;

import java.time.Duration;
import java.util.Set;
import java.util.function.Supplier;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.core.env.Environment;
import xcron.Timers;

/**
 * The starter's {@code xcron.*} settings. The build copies the descriptions into the configuration metadata, so they
 * are plain text.
 *
 * @param enabled Whether to declare jobs, run handlers and contact xcron. Turn it off in tests that do not need xcron.
 *     XcronTimers then only writes its rows. On an unsupported database such as H2 it does nothing, and cancel returns
 *     false.
 * @param api URLs of the xcron nodes, separated by commas.
 * @param token API token with the scope "write".
 * @param caFile PEM certificates to trust besides the JVM's: a path, or "classpath:ca.pem". If a node is not trusted,
 *     the application keeps running and logs an error every minute, and its timers wait in the database.
 * @param namespace Namespace of the application's tasks.
 * @param url URL at which xcron reaches the application: its load balancer, with any context path.
 * @param signWith Name of a secret that signs the application's callbacks, in place of the secret of its URL.
 * @param secret Value of the signing secret, which "xcron secret URL" prints.
 * @param store Where finished runs are remembered, to recognise duplicates. Memory covers only one process, and is
 *     used if there is no DataSource.
 * @param createTables Whether to create missing tables at startup. That is safe in several instances at once.
 * @param lease How long the SQL store reserves a run for a process that has stopped renewing its lease.
 * @param grace How long a shutdown waits before it cancels running jobs.
 * @param batchConcurrency How many runs of one batch are handled at once. By default, all batches share 256 threads.
 * @param uncheckedHandlers Handlers that may start despite another scheduler's annotation or return type.
 * @param timers Settings of transactional timers.
 */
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
        Integer batchConcurrency,
        @DefaultValue Set<String> uncheckedHandlers,
        @DefaultValue TimerSettings timers) {
    static final String PATH = "/xcron/";

    enum Store { SQL, MEMORY }

    /**
     * The {@code xcron.timers.*} settings.
     *
     * @param timeout How long scheduling a timer waits for each xcron node.
     * @param reconcileEvery How often overdue timers are compared with their tasks.
     * @param table Name of the table of timers.
     * @param concurrency How many timers run at once in all instances together. By default, the limit that was set
     *     last, or else as many as they admit.
     * @param processConcurrency How many timers run at once in this instance. Keep it at least two below the size of
     *     the connection pool. Jobs do not count. By default, the concurrency of the timers' flow, or else 3.
     */
    record TimerSettings(
            @DefaultValue("500ms") Duration timeout,
            @DefaultValue("30s") Duration reconcileEvery,
            @DefaultValue("xcron_timers") String table,
            Integer concurrency,
            Integer processConcurrency) {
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

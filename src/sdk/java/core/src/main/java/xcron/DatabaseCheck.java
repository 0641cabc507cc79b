package xcron;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;

/** Refuses a timer in a database that callbacks will not reach, such as another shard behind a routing data source. */
final class DatabaseCheck {
    /** How long a failed probe is not repeated. */
    private static final Duration RETRY_DELAY = Duration.ofSeconds(5);

    /** The URL and the database that the application selects outside any request. */
    private record Destination(String url, String fingerprint) { }

    private record Probe(long beganNanos, CompletableFuture<Destination> result) {
        Duration age() {
            return Duration.ofNanos(System.nanoTime() - beganNanos);
        }

        /** Whether to share this probe. A finished one is not shared, because a failover may have happened since. */
        boolean isCurrent() {
            return !result.isDone() || result.isCompletedExceptionally() && age().compareTo(RETRY_DELAY) < 0;
        }
    }

    private final Database database;
    private final Fingerprints fingerprints;
    private final Supplier<String> url;
    private final Duration timeout;
    private final Set<String> accepted = Cache.set();
    private final Warning failedProbe = new Warning();
    private Probe latest;

    DatabaseCheck(Database database, Fingerprints fingerprints, Supplier<String> url, Duration timeout) {
        this.database = database;
        this.fingerprints = fingerprints;
        this.url = url;
        this.timeout = timeout;
    }

    /** Starts the first probe, so that the first orders need not wait for a second connection. */
    synchronized void warmUp() {
        if (latest == null) {
            probe();
        }
    }

    /** Returns the transaction's fingerprint, or throws if callbacks are known to reach another database. */
    String verify(Connection tx) throws SQLException {
        String fingerprint = fingerprints.read(tx);
        // A database in memory often has one shared connection, on which a probe would commit the caller's writes.
        if (accepted.contains(fingerprint) || fingerprints.isInMemory(fingerprint)) {
            return fingerprint;
        }

        // In a full pool, the probe waits for the caller's own connection. All callers therefore share one deadline.
        Probe probe = probe();
        boolean hasEnded = Background.await(probe.result, timeout.minus(probe.age()));
        if (!hasEnded || probe.result.isCompletedExceptionally()) {
            return fingerprint;
        }

        Destination destination = probe.result.join();
        if (destination.url.equals(url.get()) && !destination.fingerprint.equals(fingerprint)) {
            fingerprints.requireRecorded(tx, fingerprint, "this transaction is in another database than the one that "
                    + "the timers' callbacks reach, so the timer would never run");
        }
        accepted.add(fingerprint);
        return fingerprint;
    }

    private synchronized Probe probe() {
        if (latest != null && latest.isCurrent()) {
            return latest;
        }

        latest = new Probe(System.nanoTime(), CompletableFuture.supplyAsync(this::findDestination, work -> {
            // The thread must not inherit thread-local values, because they may select the caller's shard.
            Thread thread = new Thread(null, work, "xcron", 0, false);
            thread.setContextClassLoader(Thread.currentThread().getContextClassLoader());
            thread.setDaemon(true);
            thread.start();
        }));
        return latest;
    }

    private Destination findDestination() {
        try {
            String fingerprint = database.transaction(fingerprints::read);
            accepted.add(fingerprint);
            return new Destination(url.get(), fingerprint);
        } catch (Exception e) {
            String message = "cannot check which database the timers' callbacks reach: " + Errors.summary(e);
            failedProbe.log(message + ". " + Fingerprints.SHARDS_REMEDY);
            throw new XcronException(message, e);
        }
    }
}

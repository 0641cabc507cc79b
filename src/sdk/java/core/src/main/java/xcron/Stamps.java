package xcron;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;

/** Writes the {@linkplain StampRows stamps} of the timers' database, and chooses one for each new task. */
final class Stamps {
    private static final Duration RENEW_AFTER = Duration.ofHours(1);
    /** A younger stamp may be newer than the caller's snapshot, and MariaDB may then refuse to lock it. */
    private static final Duration LOCK_AFTER = Duration.ofSeconds(5);
    private static final Duration WAIT_MIN = Duration.ofSeconds(1);
    /** How long checkouts go without a refresh after one has failed, or has reached the database of another URL. */
    private static final Duration RETRY_DELAY = Duration.ofMinutes(1);
    private static final String SHARDS_REMEDY = "With shards or tenants, give each database its own Timers and URL. In "
            + "Spring, declare an XcronShards bean that lists every key of the routing data source";

    /** The URL that the application selects outside any request, and the newest stamp of its database. */
    private record Destination(String url, String stamp) { }

    /** One refresh, for which all concurrent checkouts wait. */
    private record SharedRefresh(long beganNanos, CompletableFuture<Destination> result) {
        Duration age() {
            return Duration.ofNanos(System.nanoTime() - beganNanos);
        }

        /** Returns "" unless the refresh has succeeded for this URL. */
        String stampFor(String url) {
            Destination destination = result.isCompletedExceptionally() ? null : result.getNow(null);
            return destination != null && destination.url.equals(url) ? destination.stamp : "";
        }

        boolean isOutdatedFor(String url) {
            return result.isDone() && (!stampFor(url).isEmpty() || age().compareTo(RETRY_DELAY) > 0);
        }
    }

    private final InternalTransactions database;
    private final LockProbe locks;
    private final Supplier<String> url;
    /** How long a checkout waits for each check. In a full pool, a check needs the caller's own connection. */
    private final Duration wait;
    /** The latest stamp that this process has read or written, by URL. */
    private final Map<String, String> known = Cache.map();
    private final Warning failure = new Warning();
    private final Warning mismatch = new Warning();
    private SharedRefresh shared;
    /** A stamp that a locking read did not find. Its gap lock delays other writers, so that read is not repeated. */
    private volatile String missed;

    Stamps(InternalTransactions database, LockProbe locks, Supplier<String> url, Duration timeout) {
        this.database = database;
        this.locks = locks;
        this.url = url;
        wait = Collections.max(List.of(timeout, WAIT_MIN));
    }

    /** Creates the table of stamps. Timers also work without it, so a refusal is only logged. */
    void createTable() throws Exception {
        try {
            database.transaction(SqlStore.TABLE::create);
        } catch (SQLException e) {
            warn(e);
        }
    }

    /** Returns the newest stamp, after writing one if that is due. Logs a failure, and then returns "". */
    String refresh() {
        try {
            String ownUrl = url.get();
            String stamp = database.onPrimary(SqlStore.TABLE, StampRows::newest);
            if (!known.containsKey(ownUrl) || !StampRows.isYoungerThan(stamp, RENEW_AFTER)) {
                stamp = writeAfter(stamp);
            }

            known.put(ownUrl, stamp);
            return stamp;
        } catch (Exception e) {
            warn(e);
            return "";
        }
    }

    /** Has transactions of its own, because in SQLite one that has read cannot wait for the write lock. */
    private String writeAfter(String newest) throws Exception {
        String stamp = StampRows.next(newest);
        database.transaction(tx -> SqlStore.TABLE.lock(tx, StampRows.row(stamp)));

        try {
            database.onPrimary(SqlStore.TABLE, SqlStore::prune);
        } catch (SQLException e) {
            Background.LOG.log(Level.DEBUG, "expired rows are left to the next stamp", e);
        }
        return stamp;
    }

    private void warn(Exception cause) {
        failure.log("timers could not use the table xcron_runs, which identifies their database: "
                + Errors.summary(cause));
    }

    /**
     * Returns the stamp for the task of a key that the caller's transaction has locked, or "". Throws if callbacks
     * would certainly not find that key.
     */
    String choose(Connection tx, String key) throws SQLException {
        Dialect dialect = Dialect.of(tx);
        String callerUrl = url.get();
        String latest = known.getOrDefault(callerUrl, "");

        String seen;
        try {
            if (dialect == Dialect.MYSQL && hasWithoutSnapshot(tx, latest)) {
                return latest;
            }
            seen = StampRows.newest(tx);
        } catch (SQLException e) {
            if (dialect.isUnreadable(e)) {
                return "";
            }
            throw e;
        }
        if (seen.compareTo(latest) >= 0 && StampRows.isYoungerThan(latest, RENEW_AFTER)) {
            return seen;
        }

        String own = refreshOutside(tx, callerUrl);
        if (own.isEmpty()) {
            return seen.compareTo(latest) < 0 ? unwritten() : seen;
        }
        String seenNow = seen.compareTo(own) >= 0 ? seen : StampRows.newest(tx);
        if (seenNow.compareTo(own) >= 0) {
            return seenNow;
        }

        // The transaction may be in another database, have an old snapshot, or read from a replica.
        LockProbe.State lock = dialect == Dialect.SQLITE ? LockProbe.State.UNKNOWN : probeOutside(key, seen);
        if (lock == LockProbe.State.HELD) {
            return own;
        }
        if (lock == LockProbe.State.IN_OTHER_DATA) {
            // The application's filters may choose that database for callbacks too. Only it has this stamp.
            known.put(callerUrl, seen);
            return seen;
        }
        // In MySQL a free lock proves nothing, because Galera's nodes do not share their locks.
        boolean isElsewhere = lock == LockProbe.State.FREE && dialect == Dialect.POSTGRESQL;
        // A database may have only digests, and then has no stamp until it is next reconciled.
        if (isElsewhere && !(seen.isEmpty() && StampRows.hasOldDigests(tx))) {
            throw new XcronException("this transaction is in another database than the one that the timers' callbacks "
                    + "reach, so the timer would never run. " + SHARDS_REMEDY, null);
        }

        mismatch.log("this transaction may be in another database than the timers' callbacks. " + SHARDS_REMEDY);
        return unwritten();
    }

    /**
     * Looks for the stamp with a locking read. A plain read would open the caller's snapshot, and with MariaDB's
     * snapshot isolation the caller's later update of a busy row could then fail.
     */
    private boolean hasWithoutSnapshot(Connection tx, String stamp) throws SQLException {
        boolean isUsable = StampRows.isYoungerThan(stamp, RENEW_AFTER) && !StampRows.isYoungerThan(stamp, LOCK_AFTER);
        if (!isUsable || stamp.equals(missed)) {
            return false;
        }

        boolean isStored = StampRows.hasByLocking(tx, stamp);
        if (!isStored) {
            missed = stamp;
        }
        return isStored;
    }

    /** Returns a stamp that is in no database, so its callback succeeds only where it finds the timer's row. */
    private static String unwritten() {
        return StampRows.next("");
    }

    /** Returns "" if the refresh fails, takes too long, or belongs to another URL. */
    private String refreshOutside(Connection tx, String callerUrl) throws SQLException {
        boolean isSqlite = Dialect.of(tx) == Dialect.SQLITE;
        // A database in memory often has one shared connection, on which a refresh would commit the caller's writes.
        if (isSqlite && Dialect.execute(tx, "SELECT 1 FROM pragma_database_list WHERE seq = 0 AND file = ''") != null) {
            return "";
        }

        SharedRefresh refresh = shareRefresh(callerUrl);
        // In SQLite, the caller holds the lock that the refresh may need.
        if (!isSqlite) {
            Background.await(refresh.result, wait.minus(refresh.age()));
        }
        return refresh.stampFor(callerUrl);
    }

    private synchronized SharedRefresh shareRefresh(String callerUrl) {
        if (shared == null || shared.isOutdatedFor(callerUrl)) {
            shared = new SharedRefresh(System.nanoTime(), outside(() -> new Destination(url.get(), refresh())));
        }
        return shared;
    }

    private LockProbe.State probeOutside(String key, String seen) {
        CompletableFuture<LockProbe.State> state = outside(() -> locks.probe(key, seen));
        Background.await(state, wait);
        return state.getNow(LockProbe.State.UNKNOWN);
    }

    private static <T> CompletableFuture<T> outside(Supplier<T> work) {
        return CompletableFuture.supplyAsync(work, task -> Background.outside(task).start());
    }
}

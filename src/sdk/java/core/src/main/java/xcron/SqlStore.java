package xcron;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;

/**
 * Remembers runs for 30 days in the application's database, which all its processes share.
 *
 * <p>A run in progress has two rows: a lease row, which the process that holds the run keeps renewing, and the run's
 * own row, which records whether it is done. Nobody writes the run's own row while the handler works, because under
 * snapshot isolation {@link #markDone} could then never commit.
 */
public final class SqlStore implements RunStore, AutoCloseable {
    private static final String DONE = "done";
    private static final Duration RETENTION = Duration.ofDays(30);
    private static final String LEASE_PREFIX = "lease:";
    /** Allowance for clock skew between a node and this process. */
    private static final long SKEW_MS = 10_000;

    /**
     * A row of the store's table. The row of a run, or of a run's lease, records which process holds the run. A row
     * with the id "namespace/task" records the task's highest generation (fencing token). The row expires at
     * {@code checkMs}.
     */
    record Entry(String id, String holder, long generation, long checkMs) implements Table.Row {
        @Override
        public List<Object> values() {
            return List.of(holder, generation, checkMs);
        }
    }

    static final Table<Entry> TABLE = new Table<>("xcron_runs", "holder VARCHAR(32), generation BIGINT",
            row -> new Entry(row.getString(1), row.getString(2), row.getLong(3), row.getLong(4)));

    private final String holder = Texts.randomId();
    private final Set<String> held = ConcurrentHashMap.newKeySet();
    private final InternalTransactions database;
    private final Duration lease;
    private final ExecutorService upkeep;

    /**
     * Creates a store. Once a process has been dead for {@code lease}, others can claim its runs. A lease of 15 seconds
     * suits most applications.
     */
    public SqlStore(Database database, Duration lease) {
        if (lease.toSeconds() < 1) {
            throw new IllegalArgumentException("the lease must be at least a second");
        }
        this.database = new InternalTransactions(database);
        this.lease = lease;
        upkeep = Background.repeat("renewing the leases of runs", lease.dividedBy(3), () -> {
            while (renewAndPrune()) {
                Thread.sleep(50);
            }
            return null;
        });
    }

    /** Creates the table unless it exists. */
    public void createTable() throws Exception {
        database.transaction(TABLE::create);
    }

    /** Fails if the table is missing. */
    public void checkTable() throws Exception {
        database.transaction(tx -> TABLE.due(tx, 0));
    }

    @Override
    public Claim claim(Run run) throws Exception {
        Claim claim = held.contains(run.id()) ? Claim.RUNNING : database.transaction(tx -> claim(tx, run));
        if (claim == Claim.NEW) {
            held.add(run.id());
        }
        return claim;
    }

    private Claim claim(Connection tx, Run run) throws SQLException {
        Entry leased = lock(tx, LEASE_PREFIX + run.id());
        if (leased.checkMs > in(Duration.ZERO)) {
            return Claim.RUNNING;
        }
        Entry known = lock(tx, run.id());
        if (known.holder.equals(DONE)) {
            TABLE.delete(tx, leased.id);
            return Claim.DONE;
        }
        Entry task = new Entry(run.namespace() + "/" + run.task(), "", run.generation(), in(RETENTION));
        Entry stored = TABLE.lock(tx, task);
        if (stored.generation > run.generation() && !wasSentAfter(run, stored.checkMs - RETENTION.toMillis())) {
            return Claim.STALE;
        }
        if (!stored.equals(task)) {
            TABLE.update(tx, task);
        }
        TABLE.update(tx, new Entry(leased.id, holder, 0, in(lease)));
        TABLE.update(tx, new Entry(run.id(), holder, 0, in(lease)));
        return Claim.NEW;
    }

    /**
     * Whether xcron sent the request after {@code ms}, allowing for clock skew. A node that is no longer the task's
     * leader sends no new requests. So a later request with a lower generation (fencing token) must come from a new
     * cluster, whose generations have started again.
     */
    private static boolean wasSentAfter(Run run, long ms) {
        String seconds = Objects.toString(run.header("webhook-timestamp"), "");
        return seconds.matches("\\d{1,12}") && Long.parseLong(seconds) * 1_000 > ms + SKEW_MS;
    }

    /**
     * Calls a handler that writes through {@code tx}, and then {@link #markDone}. Also throws if the handler has
     * swallowed an error that rolled the transaction back, such as a deadlock.
     */
    public void handleAndMarkDone(Connection tx, Run run, Handler handler) throws Exception {
        switch (Dialect.of(tx)) {
            // PostgreSQL rejects every statement after an error, so markDone fails if the handler swallowed one.
            case POSTGRESQL -> handler.handle(run);
            case MYSQL -> {
                Entry marker = new Entry(Table.markerId(Texts.randomId()), "", 0, in(RETENTION));
                Deadline.within(Deadline.CALLER_STATEMENT, tx, () -> TABLE.lock(tx, marker));
                handler.handle(run);
                Deadline.within(Deadline.CALLER_STATEMENT, tx, () -> TABLE.removeMarker(tx, marker.id));
            }
            case SQLITE -> {
                // Detect a rollback with a savepoint, because writing a marker row would lock the database for the
                // whole job.
                Dialect.execute(tx, "SAVEPOINT xcron_running");
                RollbackGuard.run(tx, () -> handler.handle(run));
                Dialect.execute(tx, "RELEASE xcron_running");
            }
        }
        markDone(tx, run);
    }

    /**
     * Records the run in the handler's own transaction, so that its writes commit once. Call it last. It throws if
     * another process has done the run, or the handler has seen a cancellation. The transaction must then roll back.
     */
    public void markDone(Connection tx, Run run) throws SQLException {
        if (!run.jobState().beginCommit()) {
            throw new CancellationException("run " + run.id() + " was cancelled");
        }

        Deadline.within(Deadline.CALLER_STATEMENT, tx, () -> {
            if (lock(tx, run.id()).holder.equals(DONE)) {
                throw new XcronException("run " + run.id() + " is already done", null);
            }
            TABLE.update(tx, new Entry(run.id(), DONE, 0, in(RETENTION)));
            return null;
        });
    }

    @Override
    public void finish(Run run, boolean succeeded) throws Exception {
        try {
            database.transaction(tx -> {
                Entry leased = lock(tx, LEASE_PREFIX + run.id());
                if (leased.holder.equals(holder) || leased.holder.isEmpty()) {
                    TABLE.delete(tx, leased.id);
                } else if (!succeeded) {
                    // Another process has taken the run over, and must find the run's row unchanged.
                    return null;
                }
                String current = lock(tx, run.id()).holder;
                if (succeeded && !current.equals(DONE)) {
                    TABLE.update(tx, new Entry(run.id(), DONE, 0, in(RETENTION)));
                } else if (current.equals(holder)) {
                    TABLE.delete(tx, run.id());
                }
                return null;
            });
        } finally {
            held.remove(run.id());
        }
    }

    @Override
    public void close() {
        upkeep.shutdown();
    }

    private Entry lock(Connection tx, String id) throws SQLException {
        return TABLE.lock(tx, new Entry(id, "", 0, 0));
    }

    private static List<String> leaseIds(Collection<String> runs) {
        return runs.stream().map(LEASE_PREFIX::concat).toList();
    }

    /** Renews this process's leases, and deletes a page of expired rows. Returns whether more may be left to delete. */
    private boolean renewAndPrune() throws Exception {
        if (!held.isEmpty()) {
            database.onPrimary(TABLE, this::renew);
        }
        return database.onPrimary(TABLE, SqlStore::prune);
    }

    private Void renew(Connection tx) throws SQLException {
        for (Entry entry : TABLE.tryLock(tx, leaseIds(held))) {
            if (entry.holder.equals(holder)) {
                TABLE.update(tx, new Entry(entry.id, holder, 0, in(lease)));
            }
        }
        return null;
    }

    /** Deletes a page of expired rows, and returns whether more may be left. */
    static boolean prune(Connection tx) throws SQLException {
        // Prune only rows that expired over an hour ago, because a holder may still renew a lease that has just lapsed.
        long beforeMs = in(Duration.ofHours(-1));
        List<String> due = Table.ids(TABLE.due(tx, beforeMs));
        List<String> live = TABLE.read(tx, leaseIds(due), "").stream()
                .filter(entry -> entry.checkMs >= beforeMs).map(Entry::id).toList();
        List<Entry> expired = TABLE.tryLock(tx, due.stream().filter(id -> !live.contains(LEASE_PREFIX + id)).toList());
        for (Entry entry : expired) {
            if (entry.checkMs < beforeMs) {
                TABLE.delete(tx, entry.id);
            }
        }
        return due.size() == Table.PAGE_ROWS && !expired.isEmpty();
    }

    private static long in(Duration delay) {
        return System.currentTimeMillis() + delay.toMillis();
    }
}

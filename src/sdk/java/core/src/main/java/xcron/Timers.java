package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;
import java.util.stream.Collectors;

/**
 * Timers that commit or roll back with your own database writes. This object is also the {@link Handler} for their
 * callbacks. doc/timers.md describes the protocol.
 */
public final class Timers implements Handler, AutoCloseable {
    /**
     * Limits on the cleanup of cancelled and replaced timers: the queue's length, and the wait for a commit. Beyond
     * either, the obsolete task stays in xcron, which costs one ignored callback.
     */
    private static final int OBSOLETE_MAX = 10_000;
    private static final long COMMIT_WAIT_MS_MAX = 30_000;

    /** Does the work of a due timer. The handler must write through {@code tx}, and neither commit nor roll back. */
    @FunctionalInterface
    public interface TimerHandler {
        void handle(Connection tx, Timer timer) throws Exception;

        /** Validates a timer when it is scheduled. Throw to reject a timer that this handler could never process. */
        default void check(Timer timer) { }
    }

    /** The settings of {@code Timers}. {@code timeout} is how long {@code schedule} waits for each xcron node. */
    public record Options(Duration timeout, Duration reconcileEvery, String table) {
        public static final Options DEFAULT = new Options(null, null, null);

        public Options {
            timeout = Objects.requireNonNullElse(timeout, Duration.ofMillis(500));
            reconcileEvery = Objects.requireNonNullElse(reconcileEvery, Duration.ofSeconds(30));
            table = Objects.requireNonNullElse(table, "xcron_timers");
            if (reconcileEvery.toSeconds() < 1) {
                throw new IllegalArgumentException("reconcileEvery must be at least a second");
            }
        }
    }

    private final Map<String, TimerHandler> handlers = new ConcurrentHashMap<>();
    /**
     * Cancelled or replaced timers, whose tasks are deleted once the change commits. Here {@code checkMs} is the
     * deadline for that commit.
     */
    private final BlockingQueue<TimerRow> obsolete = new LinkedBlockingQueue<>(OBSOLETE_MAX);
    private final RunningTimers running = new RunningTimers();
    private final Database database;
    private final Database internalTransactions;
    private final Table<TimerRow> table;
    /**
     * Manages the timers' tasks in xcron. Null in {@link #offline} timers, as are {@link #quick} and {@link #upkeep}.
     */
    private final TimerTasks tasks;
    private final TimerTasks quick;
    private final Duration every;
    private final ExecutorService upkeep;
    private volatile boolean isDown;
    private volatile Integer concurrency;
    private volatile BooleanSupplier isStarted = () -> true;
    private boolean hasWarnedOfFlow;
    private long nextPutMs;

    /**
     * Creates the timers. {@code url} supplies the URL at which your application serves this object as a handler, and
     * to which xcron sends the timers' callbacks.
     */
    public Timers(Xcron client, Database database, Supplier<String> url, String signWith, Options options) {
        this(database, options, new TimerTasks(client.withLimits(Duration.ofSeconds(5), 1), url, signWith),
                new TimerTasks(client.withLimits(options.timeout, 0), url, signWith));
    }

    private Timers(Database database, Options options, TimerTasks tasks, TimerTasks quick) {
        this.database = database;
        internalTransactions = new InternalTransactions(database);
        table = new Table<>(options.table, "token VARCHAR(32), definition TEXT, due_ms BIGINT, arms INTEGER",
                row -> new TimerRow(row.getString(1), row.getString(2), row.getString(3), row.getLong(4),
                        row.getInt(5), row.getLong(6)));
        this.tasks = tasks;
        this.quick = quick;
        every = options.reconcileEvery;
        isDown = tasks == null;
        upkeep = tasks == null ? null
                : Background.repeat("the upkeep of timers", Duration.ofSeconds(1), this::maintain);
    }

    /**
     * Returns timers for tests, which write their rows but never contact xcron. On an unsupported database, such as
     * H2, they do nothing, and {@link #cancel} returns false.
     */
    public static Timers offline(Database database, Options options) {
        return new Timers(database, options, null, null);
    }

    /**
     * Sets how many timers run at once, in all instances together. Keep the limit below the size of the connection
     * pool. Default: the limit that an operator has given the timers' flow (their queue in xcron), or else 3.
     */
    public void setConcurrency(int limit) {
        if (limit < 1) {
            throw new IllegalArgumentException("the concurrency of timers must be at least 1");
        }
        concurrency = limit;
    }

    /**
     * Delays creating the recurring xcron task that calls {@code reconcile}: the task is created or renewed only while
     * the condition holds, so that an application that fails to start leaves no task behind. Call this right after the
     * constructor.
     */
    public void registerWhen(BooleanSupplier condition) {
        isStarted = condition;
    }

    /** Creates the table unless it exists. Several processes may call this at once. */
    public void createTable() throws Exception {
        if (!database.transaction(this::storesNothing)) {
            internalTransactions.transaction(table::create);
        }
    }

    private boolean storesNothing(Connection tx) throws SQLException {
        return tasks == null && !Dialect.isSupported(tx);
    }

    public void handler(String name, TimerHandler handler) {
        if (handlers.putIfAbsent(name, handler) != null) {
            throw new IllegalArgumentException("there is already a handler \"" + name + "\"");
        }
    }

    /**
     * Sets or replaces the timer for the key. Takes effect only if {@code tx} commits, and works even while xcron is
     * down.
     */
    public void schedule(Connection tx, String key, String handler, Definition when) throws SQLException {
        TimerRow unsent = TimerRow.of(key, handler, when);
        if (storesNothing(tx)) {
            return;
        }
        // Validate the handler's name, unless this process has no handlers and only schedules timers for others.
        if (!handlers.isEmpty()) {
            find(handler).check(new Timer(key, unsent.parsed().path("body")));
        }
        TimerRow timer = isDown ? unsent : unsent.armed(0, every);
        // Lock the row before creating the task, so that an early callback waits for this transaction to end.
        TimerRow stored = table.lock(tx, timer);
        boolean isNew = stored.token().equals(timer.token());
        try {
            timer = timer != unsent && create(timer) ? timer : unsent;
        } catch (RuntimeException e) {
            // Remove the new row, because the caller may catch this error and still commit.
            if (isNew) {
                table.delete(tx, key);
            }
            throw e;
        }
        if (!stored.equals(timer)) {
            table.update(tx, timer);
        }
        if (!isNew) {
            discard(stored);
        }
    }

    /**
     * Removes the timer of the key, if {@code tx} commits. Returns false if there is none, as after its handler has
     * run. Call it before you lock what the handler writes, or the two can deadlock.
     */
    public boolean cancel(Connection tx, String key) throws SQLException {
        if (storesNothing(tx)) {
            return false;
        }
        TimerRow stored = table.lock(tx, TimerRow.blank(key));
        table.delete(tx, key);
        discard(stored);
        return !stored.token().isEmpty();
    }

    @Override
    public void handle(Run run) throws Exception {
        JsonNode call = run.body(JsonNode.class);
        if (call.has("reconcile")) {
            reconcile();
            return;
        }
        database.transaction(tx -> {
            TimerRow stored = lockQuickly(tx, call.path("key").asText());
            String token = call.path("token").asText();
            if (!stored.token().equals(token) && !table.read(tx, List.of(Table.markerId(token)), "").isEmpty()) {
                // The marker row exists only while this timer's handler runs, so a leftover one means that the handler
                // committed on its own in an earlier attempt. Fail the run: calling the handler again could repeat its
                // writes, and a success would hide that some may be missing.
                throw new XcronException("the handler has committed by itself: check that its work is complete", null);
            }
            if (stored.token().isEmpty()) {
                table.delete(tx, stored.id());
            } else if (stored.token().equals(token)) {
                // Rename the timer's row to a marker row, whose absence after the handler reveals a rollback. The key
                // stays locked, but the handler can schedule it again.
                TimerRow marker = stored.marker();
                table.replace(tx, stored.id(), marker);
                JsonNode definition = stored.parsed();
                Timer timer = new Timer(stored.id(), definition.path("body"));
                if (!definition.hasNonNull("flow")) {
                    running.admit(marker.id(), System.nanoTime());
                }
                try {
                    find(definition.path("handler").asText()).handle(tx, timer);
                } catch (Exception e) {
                    e.addSuppressed(new XcronException("in the timer " + Json.tree(timer.key()), null));
                    throw e;
                } finally {
                    running.remove(marker.id());
                }
                table.removeMarker(tx, marker.id());
            }
            return null;
        });
    }

    /**
     * Locks the timer's row, or throws Busy after a short wait. Waiting for a long transaction would tie up a
     * connection that the application needs.
     */
    private TimerRow lockQuickly(Connection tx, String key) throws Exception {
        Dialect dialect = Dialect.of(tx);
        try {
            return dialect.withShortLockWait(tx, same -> table.lock(same, TimerRow.blank(key)));
        } catch (SQLException e) {
            throw dialect.isLockTimeout(e) || Dialect.isConflict(e)
                    ? new XcronException.Busy("another transaction holds the timer's key", e) : e;
        }
    }

    @Override
    public boolean deduplicates() {
        return true;
    }

    /**
     * Creates the tasks that xcron never got or has lost, and retries failed ones. You need not call this, because a
     * recurring xcron task triggers it.
     */
    public void reconcile() throws Exception {
        if (tasks != null) {
            new Reconciliation(internalTransactions, table, tasks, every).run();
        }
    }

    /** Stops the background thread. Calling this is optional: no timer is lost if the process just exits. */
    @Override
    public void close() {
        if (upkeep != null) {
            upkeep.shutdown();
        }
    }

    private TimerHandler find(String name) {
        if (!handlers.containsKey(name)) {
            throw new XcronException("there is no handler \"" + name + "\"; there are: " + handlers.keySet(), null);
        }
        return handlers.get(name);
    }

    private boolean create(TimerRow timer) {
        try {
            Problem problem = quick.create(List.of(timer)).get(timer.id());
            if (problem != null) {
                throw new XcronException.Rejected(problem);
            }
            return true;
        } catch (XcronException e) {
            if (e.isFinal()) {
                throw e;
            }
            Background.LOG.log(Level.WARNING, "timers wait in the database until xcron takes them: " + e.getMessage());
            isDown = true;
            return false;
        }
    }

    private void discard(TimerRow timer) {
        if (!timer.token().isEmpty()) {
            long untilMs = System.currentTimeMillis() + COMMIT_WAIT_MS_MAX;
            obsolete.offer(new TimerRow(timer.id(), timer.token(), "", 0, timer.arms(), untilMs));
        }
    }

    private void limitFlow() {
        try {
            running.setLimit(tasks.limitFlow(concurrency));
        } catch (XcronException.Rejected e) {
            Background.LOG.log(hasWarnedOfFlow ? Level.DEBUG : Level.WARNING, "the concurrency of timers was not set ("
                    + e.getMessage() + "). Run: xcron flow set " + tasks.flow() + " --concurrency "
                    + Objects.requireNonNullElse(concurrency, TimerTasks.DEFAULT_CONCURRENCY));
            hasWarnedOfFlow = true;
        }
    }

    private Void maintain() throws Exception {
        if (isStarted.getAsBoolean() && (isDown || System.currentTimeMillis() > nextPutMs)) {
            try {
                // If the node runs on a simulated test clock, do not create the recurring task that calls reconcile(),
                // because it would add thousands of callbacks to each simulated day.
                if (!tasks.isOnTestClock()) {
                    limitFlow();
                    tasks.putReconciler(every);
                }
            } catch (XcronException e) {
                // While isDown is set, schedule() only writes rows. If xcron rejects these requests permanently, the
                // flag would stay set, and those timers would never run. So clear the flag: schedule() then contacts
                // xcron, and the application sees the error.
                isDown = isDown && !e.isFinal();
                throw e;
            }
            isDown = false;
            nextPutMs = System.currentTimeMillis() + 2 * every.toMillis();
        }
        // JDBC has no commit hook, so poll the rows, and delete the tasks of timers that are gone.
        for (int left = obsolete.size(); left > 0; left -= Table.PAGE_ROWS) {
            List<TimerRow> page = new ArrayList<>();
            obsolete.drainTo(page, Math.min(left, Table.PAGE_ROWS));
            Set<String> live = internalTransactions.transaction(tx -> table.read(tx, Table.ids(page), "")).stream()
                    .map(TimerRow::token).collect(Collectors.toSet());
            page.stream().filter(timer -> live.contains(timer.token()) && timer.checkMs() > System.currentTimeMillis())
                    .forEach(obsolete::offer);
            tasks.delete(page.stream().filter(timer -> !live.contains(timer.token())).toList());
        }
        return null;
    }
}

package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.function.BooleanSupplier;
import java.util.function.Function;
import java.util.function.Supplier;

/**
 * Timers that commit or roll back with your own database writes. This object is also the {@link Handler} for their
 * callbacks. tests/conformance/protocol.md describes the protocol.
 */
public final class Timers implements Handler, AutoCloseable {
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

    /** How a new timer's task gets to xcron. */
    private enum Delivery { AWAITED, QUEUED, LEFT_TO_RECONCILE }

    private final Map<String, TimerHandler> handlers = new ConcurrentHashMap<>();
    private final ObsoleteTasks obsolete = new ObsoleteTasks();
    private final Admission admission = new Admission(this::processLimit, Admission.WAIT);
    private final Database database;
    private final InternalTransactions internalTransactions;
    private final Table<TimerRow> table;
    private final Stamps stamps;
    private final TimerCallback callback;
    private final TimerSetup setup;
    private final TaskQueue queue;
    /**
     * Manages the timers' tasks in xcron. Null in {@link #offline} timers, as are {@link #quick}, {@link #queue}
     * and {@link #upkeep}.
     */
    private final TimerTasks tasks;
    /** Like {@link #tasks}, but with the short timeout of a caller that holds a transaction open. */
    private final TimerTasks quick;
    private final Duration every;
    private final ExecutorService upkeep;
    private volatile Integer processConcurrency;

    /**
     * Creates the timers. {@code url} supplies the URL at which your application serves this object as a handler, and
     * to which xcron sends the timers' callbacks.
     */
    public Timers(Xcron client, Database database, Supplier<String> url, Options options) {
        this(client, database, url, "", options);
    }

    /** Creates timers whose callbacks are signed with the secret named {@code signWith}, in place of the URL's. */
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

        LockProbe locks = new LockProbe(internalTransactions, table);
        stamps = new Stamps(internalTransactions, locks, () -> tasks.url().get(), options.timeout);
        callback = new TimerCallback(database, table, locks, handlers);
        setup = new TimerSetup(every);
        queue = tasks == null ? null : new TaskQueue(tasks, setup);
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
     * Sets how many timers run at once, in all instances together. Default: the limit that an operator has given the
     * timers' flow (their queue in xcron), or else as many as the instances admit.
     */
    public void setConcurrency(int limit) {
        setup.setConcurrency(requirePositive(limit, "concurrency"));
    }

    /**
     * Sets how many timers run at once in this process. One more may run for a handler that has no call running, so
     * keep the limit at least two below the size of the connection pool. Default: the flow's concurrency, or else 3.
     */
    public void setProcessConcurrency(int limit) {
        processConcurrency = requirePositive(limit, "process concurrency");
    }

    private static int requirePositive(int limit, String name) {
        if (limit < 1) {
            throw new IllegalArgumentException("the " + name + " of timers must be at least 1");
        }
        return limit;
    }

    private int processLimit() {
        return processConcurrency == null ? setup.limit() : processConcurrency;
    }

    /**
     * Delays creating the recurring xcron task that calls {@code reconcile}: the task is created or renewed only while
     * the condition holds, so that an application that fails to start leaves no task behind. Call this right after the
     * constructor.
     */
    public void registerWhen(BooleanSupplier condition) {
        setup.registerWhen(condition);
    }

    /** Creates the timers' table and {@code xcron_runs}, unless they exist. Processes may call this at once. */
    public void createTable() throws Exception {
        if (!database.transaction(this::storesNothing)) {
            internalTransactions.transaction(table::create);
            stamps.createTable();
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
     * down. In PostgreSQL, it throws if these timers' callbacks would certainly reach another database than {@code tx}.
     * Like those of {@link #cancel}, each of its statements fails after a minute at most.
     *
     * <p>This usually leaves the timer's task to the background. It waits for xcron, and throws if xcron refuses, for a
     * timer that is due within three times {@code reconcileEvery}, and for the first with its handler and options.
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

        Deadline.within(Deadline.CALLER_STATEMENT, tx, () -> store(tx, unsent));
    }

    private Void store(Connection tx, TimerRow unsent) throws SQLException {
        Delivery delivery = chooseDelivery(unsent);
        TimerRow timer = delivery == Delivery.AWAITED ? unsent.armed(0, every) : unsent;
        // Lock the row before creating the task, so that an early callback waits for this transaction to end.
        Table.Locked<TimerRow> locked = table.lock(tx, timer, StampRows.ARE_READABLE);
        TimerRow stored = locked.row();
        boolean isNew = stored.token().equals(timer.token());

        try {
            if (delivery != Delivery.LEFT_TO_RECONCILE) {
                String stamp = locked.meetsCondition() ? stamps.choose(tx, timer.id()) : "";
                timer = deliver(timer, stamp, delivery) ? timer : unsent;
            }
        } catch (RuntimeException e) {
            // Remove the new row, because the caller may catch this error and still commit.
            if (isNew) {
                table.delete(tx, timer.id());
            }
            throw e;
        }

        if (!stored.equals(timer)) {
            table.update(tx, timer);
        }
        if (!isNew) {
            obsolete.add(stored);
        }
        return null;
    }

    /**
     * Removes the timer of the key, if {@code tx} commits. Returns false if there is none, as after its handler has
     * run. Call it before you lock what the handler writes, or the two can deadlock.
     */
    public boolean cancel(Connection tx, String key) throws SQLException {
        if (storesNothing(tx)) {
            return false;
        }

        return Deadline.within(Deadline.CALLER_STATEMENT, tx, () -> {
            TimerRow stored = table.lock(tx, TimerRow.blank(key));
            table.delete(tx, key);
            obsolete.add(stored);
            return !stored.token().isEmpty();
        });
    }

    @Override
    public void handle(Run run) throws Exception {
        long beganNanos = System.nanoTime();
        TimerResponse response = run.timerResponse();

        JsonNode call = run.body(JsonNode.class);
        if (call.has("reconcile")) {
            reconcile();
            return;
        }

        try {
            runTimer(call, response);
        } finally {
            response.setHeader("xcron-handler-ms", String.valueOf((System.nanoTime() - beganNanos) / 1_000_000));
        }
    }

    private void runTimer(JsonNode call, TimerResponse response) throws Exception {
        if (tasks != null) {
            setup.runFromRequest(quick);
        }

        // The task of a pending timer may have only `key` and `token` in its body.
        String handler = call.path("handler").asText();
        boolean needsSlot = !call.path("own_flow").asBoolean();
        if (needsSlot && !admission.acquire(handler)) {
            throw response.busy();
        }

        Runnable freeSlot = needsSlot ? () -> admission.release(handler) : () -> { };
        Watchdog watchdog = new Watchdog(Watchdog.Limits.DEFAULT, freeSlot);
        try (watchdog) {
            if (!callback.run(call, watchdog)) {
                response.markNoRow();
            }
        } catch (Exception e) {
            throw watchdog.explain(e);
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
        if (tasks == null) {
            return;
        }

        String stamp = stamps.refresh();
        setup.runFromRequest(tasks);

        Function<TimerRow, Definition> define = timer -> tasks.define(timer, stamp);
        new Reconciliation(internalTransactions, table, tasks, every, define).run();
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

    private Delivery chooseDelivery(TimerRow timer) {
        if (tasks == null) {
            return Delivery.LEFT_TO_RECONCILE;
        }

        setup.runFromRequest(quick);
        if (setup.isDown()) {
            return Delivery.LEFT_TO_RECONCILE;
        }
        if (upkeep.isShutdown() || !setup.hasReconciler()) {
            return Delivery.AWAITED;
        }

        // A queued task may be lost or refused, so reconcile needs time to create it, and the options must be valid.
        boolean isDueSoon = timer.dueMs() <= System.currentTimeMillis() + 3 * every.toMillis();
        return isDueSoon || !setup.hasAccepted(timer) ? Delivery.AWAITED : Delivery.QUEUED;
    }

    /** Sends the timer's task on its way. Returns whether xcron has confirmed it. */
    private boolean deliver(TimerRow timer, String stamp, Delivery delivery) {
        if (delivery == Delivery.QUEUED) {
            queue.add(timer, stamp);
            return false;
        }

        try {
            Problem problem = quick.create(List.of(tasks.define(timer, stamp))).get(timer.id());
            if (problem != null) {
                throw new XcronException.Rejected(problem);
            }
            setup.markAccepted(timer);
            return true;
        } catch (XcronException e) {
            if (e.isFinal()) {
                throw e;
            }
            setup.markDown(e);
            return false;
        }
    }

    private Void maintain() throws Exception {
        setup.runFromLoop(tasks);
        obsolete.deleteCommitted(internalTransactions, table, tasks);
        return null;
    }
}

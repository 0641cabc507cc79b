package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BooleanSupplier;

/**
 * Reads the timers' flow, sets its limit and puts the task of {@code reconcile}, as "Setup" in
 * tests/conformance/protocol.md describes. A background loop normally does that. If a platform has frozen the loop,
 * the next request does it.
 */
final class TimerSetup {
    private static final int DEFAULT_CONCURRENCY = 3;
    /** How long requests leave a due or failed setup to the background loop. */
    private static final long REQUEST_DELAY_MS = 5_000;
    /** The label's value once any limit of the flow is a person's, and not the default that SDK 0.4.0 stores. */
    private static final String NO_DEFAULT_LIMIT = "none";

    private final Duration every;
    private final Lock running = new ReentrantLock();
    private final AtomicBoolean isDown = new AtomicBoolean();
    /** Digests of the timers' options that xcron has accepted since the latest setup. */
    private final Set<String> acceptedOptions = Cache.set();
    private final Warning unreadFlow = new Warning();
    private final Warning unsetLimit = new Warning();
    private final Warning failedSetup = new Warning();
    /** The flow {@code timers-HASH}. Null until xcron has responded, and empty if xcron refuses to show the flow. */
    private volatile JsonNode flow;
    private volatile boolean isOnTestClock;
    private volatile Integer concurrency;
    private volatile BooleanSupplier isStarted = () -> true;
    private volatile long loopDueMs;
    private volatile long requestDueMs;

    TimerSetup(Duration every) {
        this.every = every;
    }

    void setConcurrency(int limit) {
        concurrency = limit;
        loopDueMs = 0;
    }

    void registerWhen(BooleanSupplier condition) {
        isStarted = condition;
    }

    /** The number of timers that this process runs at once, unless it has a limit of its own. */
    int limit() {
        int fallback = Objects.requireNonNullElse(concurrency, DEFAULT_CONCURRENCY);
        return flow == null ? fallback : flow.path("concurrency").asInt(fallback);
    }

    private boolean hasReadFlow() {
        return flow != null;
    }

    boolean hasHandlerFlows() {
        return hasReadFlow() && flow.path("handler_flows").asBoolean();
    }

    boolean isFlowLimited() {
        return hasReadFlow() && flow.hasNonNull("concurrency");
    }

    boolean isOnTestClock() {
        return isOnTestClock;
    }

    /** Whether {@code schedule} should only write its row, and leave the task to {@code reconcile}. */
    boolean isDown() {
        return isDown.get() || !hasReadFlow();
    }

    void markDown(XcronException cause) {
        retrySoon();
        if (!isDown.getAndSet(true)) {
            Background.LOG.log(Level.WARNING,
                    "timers wait in the database until xcron takes them: " + cause.getMessage());
        }
    }

    void markAccepted(TimerRow timer) {
        acceptedOptions.add(timer.optionsDigest());
    }

    boolean hasAccepted(TimerRow timer) {
        return acceptedOptions.contains(timer.optionsDigest());
    }

    void runFromLoop(TimerTasks tasks) {
        if (isStarted.getAsBoolean() && (isDown.get() || System.currentTimeMillis() >= loopDueMs)) {
            runUnlessRunning(tasks);
        }
    }

    /** Sets up if that is overdue. A failure is only logged, because it must not fail an order. */
    void runFromRequest(TimerTasks tasks) {
        try {
            if (System.currentTimeMillis() >= requestDueMs) {
                runUnlessRunning(tasks);
            }

            // Another thread's first setup may take long, and a task cannot be built without the flow.
            if (!isDown.get()) {
                requireFlow(tasks);
            }
        } catch (XcronException e) {
            failedSetup.log("the setup of timers failed, and will be repeated: " + e.getMessage());
        }
    }

    /** Reads the flow unless that has been done. Throws if xcron does not respond. */
    void requireFlow(TimerTasks tasks) {
        if (!hasReadFlow()) {
            read(tasks);
        }
    }

    private void runUnlessRunning(TimerTasks tasks) {
        if (!running.tryLock()) {
            return;
        }

        try {
            run(tasks);
        } catch (XcronException e) {
            retrySoon();
            if (e.isFinal()) {
                // No reconcile may ever create the tasks, so let schedule contact xcron and show the refusal.
                isDown.set(false);
            }
            throw e;
        } finally {
            running.unlock();
        }
    }

    private void run(TimerTasks tasks) {
        acceptedOptions.clear();
        read(tasks);

        boolean mayRegister = isStarted.getAsBoolean();
        // On the test clock, the task of reconcile would add thousands of callbacks to each simulated day.
        if (mayRegister && !isOnTestClock) {
            register(tasks);
        }

        if (mayRegister) {
            loopDueMs = System.currentTimeMillis() + 2 * every.toMillis();
            requestDueMs = loopDueMs + REQUEST_DELAY_MS;
        } else {
            retrySoon();
        }
        isDown.set(false);
    }

    private void retrySoon() {
        loopDueMs = 0;
        requestDueMs = System.currentTimeMillis() + REQUEST_DELAY_MS;
    }

    private void read(TimerTasks tasks) {
        try {
            isOnTestClock = tasks.isOnTestClock();
            flow = tasks.readFlow();
        } catch (XcronException e) {
            if (!e.isFinal()) {
                markDown(e);
                throw e;
            }

            unreadFlow.log("all timers share one queue, because their flow cannot be read: " + e.getMessage());
            flow = Json.object();
        }
    }

    private void register(TimerTasks tasks) {
        boolean usesDefaultLimit = !hasHandlerFlows();
        if (concurrency != null) {
            setLimit(tasks, concurrency);
        } else if (usesDefaultLimit && !flow.hasNonNull("concurrency")) {
            setLimit(tasks, DEFAULT_CONCURRENCY);
        }

        // A task without the label tells the other processes that the default limit is still needed.
        tasks.putReconciler(every, usesDefaultLimit ? null : retireDefaultLimit(tasks));
    }

    /** Removes the limit of SDK 0.4.0 once no process needs it any more. Returns the next value of the label. */
    private String retireDefaultLimit(TimerTasks tasks) {
        JsonNode reconciler = tasks.readReconciler().orElse(null);
        if (reconciler == null) {
            return NO_DEFAULT_LIMIT;
        }

        String label = reconciler.path("labels").path(TimerTasks.DEFAULT_LIMIT_LABEL).textValue();
        if (label == null) {
            return String.valueOf(Instant.now().plus(every.multipliedBy(5)).getEpochSecond());
        }

        boolean hasPassed = label.matches("\\d{1,18}") && Long.parseLong(label) <= Instant.now().getEpochSecond();
        if (!hasPassed) {
            return label;
        }

        boolean isDefault = concurrency == null && flow.path("concurrency").asInt() == DEFAULT_CONCURRENCY;
        if (isDefault && !setLimit(tasks, null)) {
            return label;
        }
        return NO_DEFAULT_LIMIT;
    }

    /** Sets the flow's concurrency, or removes it if {@code limit} is null. Returns false if xcron refuses that. */
    private boolean setLimit(TimerTasks tasks, Integer limit) {
        boolean isSet = limit != null && limit == flow.path("concurrency").asInt();
        // An unread flow may have limits that a write would remove. A flow with an owner belongs to `xcron apply`.
        if (isSet || flow.isEmpty() || flow.hasNonNull("owner")) {
            return true;
        }

        try {
            flow = tasks.limitFlow(flow, limit);
            return true;
        } catch (XcronException.Rejected e) {
            String command = "xcron flow set " + tasks.flow() + (limit == null ? "" : " --concurrency " + limit);
            unsetLimit.log("the concurrency of timers was not set (" + e.getMessage() + "). Run: " + command);
            return false;
        }
    }
}

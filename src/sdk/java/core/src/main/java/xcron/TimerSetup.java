package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import java.lang.System.Logger.Level;
import java.time.Duration;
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

    private final Duration every;
    private final Lock running = new ReentrantLock();
    private final AtomicBoolean isDown = new AtomicBoolean();
    /** Digests of the handlers and options that xcron has accepted since a setup or the queue last failed. */
    private final Set<String> acceptedOptions = Cache.set();
    private final Warning unreadFlow = new Warning();
    private final Warning unsetLimit = new Warning();
    private final Warning failedSetup = new Warning();
    /** The flow {@code timers-HASH}. Null until xcron has responded, and empty if xcron refuses to show the flow. */
    private volatile JsonNode flow;
    private volatile boolean isOnTestClock;
    private volatile boolean hasReconciler;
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

    /** Whether the latest setup has put the task of {@code reconcile}, which creates lost tasks. */
    boolean hasReconciler() {
        return hasReconciler;
    }

    /** Whether {@code schedule} should only write its row, and leave the task to {@code reconcile}. */
    boolean isDown() {
        return isDown.get();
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

    /** Makes the next {@code schedule} wait for xcron, so that it learns of a refusal or an outage. */
    void forgetAccepted() {
        acceptedOptions.clear();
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
        } catch (XcronException e) {
            failedSetup.log("the setup of timers failed, and will be repeated: " + e.getMessage());
        }
    }

    private void runUnlessRunning(TimerTasks tasks) {
        if (!running.tryLock()) {
            return;
        }

        try {
            run(tasks);
        } catch (XcronException e) {
            hasReconciler = false;
            forgetAccepted();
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
        read(tasks);

        boolean mayRegister = isStarted.getAsBoolean();
        // On the test clock, the task of reconcile would add thousands of callbacks to each simulated day.
        if (mayRegister && !isOnTestClock) {
            setLimit(tasks);
            tasks.putReconciler(every);
        }
        hasReconciler = mayRegister && !isOnTestClock;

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

            unreadFlow.log("the concurrency of timers is neither read nor set, because their flow cannot be read: "
                    + e.getMessage());
            flow = Json.object();
        }
    }

    /** Sets the option {@code concurrency} on the flow. */
    private void setLimit(TimerTasks tasks) {
        Integer limit = concurrency;
        if (limit == null || limit == flow.path("concurrency").asInt()) {
            return;
        }
        // An unread flow may have limits that a write would remove. A flow with an owner belongs to `xcron apply`.
        if (flow.isEmpty() || flow.hasNonNull("owner")) {
            return;
        }

        try {
            flow = tasks.limitFlow(flow, limit);
        } catch (XcronException.Rejected e) {
            String command = "xcron flow set " + tasks.flow() + " --concurrency " + limit;
            unsetLimit.log("the concurrency of timers was not set (" + e.getMessage() + "). Run: " + command);
        }
    }
}

package xcron;

import java.sql.Connection;
import java.time.Duration;
import java.util.concurrent.Future;
import java.util.function.BooleanSupplier;

/**
 * Frees a callback's slot when its connection is dead, even if its thread stays blocked. That happens in the steps
 * that no {@link Deadline} reaches: the handler, and some transaction managers' beginning and end.
 *
 * <p>The watchdog starts in a step, which may take ten seconds. A handler has no limit while its transaction is alive.
 * After a cut-off, {@link #beginStep} throws, so that the transaction never commits.
 */
final class Watchdog implements AutoCloseable {
    /** The time for a step, before the first test of a handler's transaction, and between two tests. */
    record Limits(Duration step, Duration firstTest, Duration betweenTests) {
        static final Limits DEFAULT = new Limits(Deadline.OWN_STEP, Duration.ofSeconds(45), Duration.ofSeconds(10));
    }

    private final Limits limits;
    private Runnable freeSlot;
    private Future<?> alarm;
    /** Counts the steps, so that the alarm of an earlier one does nothing. */
    private int phase;
    private String cutOffReason;

    Watchdog(Limits limits, Runnable freeSlot) {
        this.limits = limits;
        this.freeSlot = freeSlot;
        beginStep();
    }

    synchronized void beginStep() {
        if (cutOffReason != null) {
            throw new XcronException(cutOffReason, null);
        }

        int step = pause();
        String reason = "the database did not respond within " + limits.step.toSeconds() + " s";
        setAlarm(step, limits.step, () -> cutOff(step, reason));
    }

    /** Lifts the limit, and cuts the transaction off only once {@code isGone} returns true. */
    synchronized void beginHandler(Connection tx, BooleanSupplier isGone) {
        planTest(pause(), limits.firstTest, tx, isGone);
    }

    /** Ends the current phase, and returns the number of the next. */
    synchronized int pause() {
        if (alarm != null) {
            alarm.cancel(false);
        }
        return ++phase;
    }

    /** Returns the reason for a cut-off in place of the error that the cut-off has caused. */
    synchronized Exception explain(Exception error) {
        return cutOffReason == null ? error : new XcronException(cutOffReason, error);
    }

    @Override
    public synchronized void close() {
        pause();
        freeSlotOnce();
    }

    private void planTest(int handlerPhase, Duration delay, Connection tx, BooleanSupplier isGone) {
        Runnable test = () -> {
            if (!isGone.getAsBoolean()) {
                planTest(handlerPhase, limits.betweenTests, tx, isGone);
            } else if (cutOff(handlerPhase, "the handler's transaction is gone, as after a failover")) {
                abort(handlerPhase, tx);
            }
        };
        // The test waits for a connection, which must not delay the alarms of other callbacks.
        setAlarm(handlerPhase, delay, () -> Background.outside(test).start());
    }

    private synchronized void setAlarm(int ownPhase, Duration delay, Runnable action) {
        if (ownPhase == phase) {
            alarm = Background.alarm(delay, action);
        }
    }

    private synchronized boolean cutOff(int ownPhase, String reason) {
        if (ownPhase != phase) {
            return false;
        }

        cutOffReason = reason;
        freeSlotOnce();
        return true;
    }

    private void freeSlotOnce() {
        freeSlot.run();
        freeSlot = () -> { };
    }

    /** Holds the lock, so that the connection cannot return to its pool meanwhile. */
    private synchronized void abort(int handlerPhase, Connection tx) {
        if (handlerPhase == phase) {
            Drivers.cut(tx);
        }
    }
}

package xcron;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.IntSupplier;

/**
 * Limits how many timers run at once in this process, so that a burst cannot occupy the whole connection pool.
 *
 * <p>One slot beyond the limit is reserved for a handler with no running call. For example, with a limit of three and
 * three hung releases, a fourth release is refused, but a price change starts.
 */
final class Admission {
    /** How long a callback waits for a slot. A short queue keeps the slots busy between two responses. */
    static final Duration WAIT = Duration.ofMillis(100);

    private record Waiter(String handler, CompletableFuture<Boolean> admitted) { }

    private final IntSupplier limit;
    private final Duration wait;
    private final Map<String, Integer> runningByHandler = new HashMap<>();
    /** The waiting callbacks, oldest first. */
    private final List<Waiter> waiters = new ArrayList<>();
    private int running;

    Admission(IntSupplier limit, Duration wait) {
        this.limit = limit;
        this.wait = wait;
    }

    /** Takes a slot, which {@link #release} must return. Returns false if none became free in time. */
    boolean acquire(String handler) {
        Waiter waiter = new Waiter(handler, new CompletableFuture<>());
        enqueue(waiter);
        Background.await(waiter.admitted, wait);

        synchronized (this) {
            waiters.remove(waiter);
            return waiter.admitted.getNow(false);
        }
    }

    synchronized void release(String handler) {
        running--;
        runningByHandler.compute(handler, (name, count) -> count == 1 ? null : count - 1);
        admitWaiters();
    }

    private synchronized void enqueue(Waiter waiter) {
        // The queue is bounded, because each waiting callback occupies one of the web server's threads.
        long queued = waiters.stream().filter(other -> other.handler.equals(waiter.handler)).count();
        if (queued >= limit.getAsInt()) {
            waiter.admitted.complete(false);
            return;
        }

        waiters.add(waiter);
        admitWaiters();
    }

    private void admitWaiters() {
        while (!waiters.isEmpty()) {
            Waiter next = nextWaiter();
            int reserved = runningCalls(next) == 0 ? 1 : 0;
            if (running - reserved >= limit.getAsInt()) {
                return;
            }

            waiters.remove(next);
            running++;
            runningByHandler.merge(next.handler, 1, Integer::sum);
            next.admitted.complete(true);
        }
    }

    /** Returns the oldest callback of the handler with the fewest running calls. */
    private Waiter nextWaiter() {
        Waiter next = waiters.get(0);
        for (Waiter waiter : waiters) {
            if (runningCalls(waiter) < runningCalls(next)) {
                next = waiter;
            }
        }
        return next;
    }

    private int runningCalls(Waiter waiter) {
        return runningByHandler.getOrDefault(waiter.handler, 0);
    }
}

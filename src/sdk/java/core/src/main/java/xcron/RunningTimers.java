package xcron;

import java.util.HashMap;
import java.util.Map;

/**
 * Enforces the timers' concurrency limit while handlers hang. xcron cannot enforce the limit then: once a request times
 * out, xcron sends the next timer, although the handler is still running. Refusing a timer uses up one of its attempts,
 * so none is refused while all handlers are quick.
 */
final class RunningTimers {
    /**
     * A handler counts as hung after this time. This is only half of a callback's default timeout, because the timeout
     * also covers the waits before the handler starts.
     */
    static final long SLOW_NANOS = 5_000_000_000L;

    /** The start time of each timer handler that is running in this process, from {@code System.nanoTime}. */
    private final Map<String, Long> began = new HashMap<>();
    private int limit = Integer.MAX_VALUE;

    synchronized void setLimit(int limit) {
        this.limit = limit;
    }

    synchronized void admit(String id, long nowNanos) {
        if (began.size() >= limit && began.values().stream().anyMatch(start -> nowNanos - start >= SLOW_NANOS)) {
            throw new XcronException.Busy("all handlers of timers are busy, and one has run for over 5 seconds", null);
        }
        began.put(id, nowNanos);
    }

    synchronized void remove(String id) {
        began.remove(id);
    }
}

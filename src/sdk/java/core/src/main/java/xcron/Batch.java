package xcron;

import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Predicate;

/** Calls the handler for as many runs of a batch as can finish before xcron's request times out. */
final class Batch {
    /**
     * Fractions of the request's timeout. A run starts only if it is expected to finish within WORK_SHARE. At
     * RESPONSE_SHARE, the response is sent even if handlers are still running.
     */
    private static final double WORK_SHARE = 0.8;
    private static final double RESPONSE_SHARE = 0.9;
    /** The longest timeout that a callback can have. Assumed if the xcron-timeout header is missing or invalid. */
    private static final double TIMEOUT_SECS_MAX = 600;

    private Batch() { }

    /**
     * Handles the runs, and returns the ids of those that failed or did not finish in time, which xcron retries. Timers
     * are always waited for, because a platform may freeze the process after the response, with their transactions.
     */
    static List<String> run(List<Run> runs, String timeout, int concurrency, boolean areTimers, Predicate<Run> handle) {
        double nanos = 1e9 * (timeout.matches("\\d{1,6}(\\.\\d+)?") ? Double.parseDouble(timeout) : TIMEOUT_SECS_MAX);
        long start = System.nanoTime();
        Set<Run> done = ConcurrentHashMap.newKeySet();
        AtomicLong slowest = new AtomicLong();
        ExecutorService pool = Executors.newFixedThreadPool(concurrency, Background::daemon);
        CompletableFuture<?>[] attempts = runs.stream().map(run -> CompletableFuture.runAsync(() -> {
            long began = System.nanoTime();
            if (began - start + slowest.get() < nanos * WORK_SHARE && handle.test(run)) {
                done.add(run);
            }
            slowest.accumulateAndGet(System.nanoTime() - began, Math::max);
        }, pool)).toArray(CompletableFuture<?>[]::new);
        pool.shutdown();
        long left = areTimers ? Long.MAX_VALUE : (long) (nanos * RESPONSE_SHARE) - (System.nanoTime() - start);
        Background.await(CompletableFuture.allOf(attempts), Duration.ofNanos(left));
        return runs.stream().filter(run -> !done.contains(run)).map(Run::id).toList();
    }
}

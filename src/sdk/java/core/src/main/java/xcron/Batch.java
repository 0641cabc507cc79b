package xcron;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.function.Predicate;

/**
 * Calls the handler for as many runs of a batch as can finish before xcron's request times out.
 *
 * <p>Each worker that takes a run starts the next worker, unless another is about to start. Handlers that block thus
 * soon have all the workers that are allowed, while quick ones share a few. The workers are platform threads, because
 * a native call such as SQLite's wait for a lock would hold up other virtual threads. They are not reused, so that
 * each inherits the thread-local values of its own request.
 */
final class Batch {
    /**
     * Fractions of the request's timeout. A run starts only if it is expected to finish within WORK_SHARE. At
     * RESPONSE_SHARE, the response is sent even if handlers are still running.
     */
    private static final double WORK_SHARE = 0.8;
    private static final double RESPONSE_SHARE = 0.9;
    /** The longest timeout that a callback can have. Assumed if the xcron-timeout header is missing or invalid. */
    private static final double TIMEOUT_SECS_MAX = 600;

    private final List<Run> runs;
    private final Predicate<Run> handle;
    /** Has a permit for each worker but the first, which needs none, so that other batches cannot stall this one. */
    private final Semaphore permits;
    private final double timeoutNanos;
    private final long startNanos = System.nanoTime();
    private final CompletableFuture<Void> ended = new CompletableFuture<>();

    private final boolean[] isDone;
    private int next;
    private int workers = 1;
    /** Whether a new worker has yet to take its first run. */
    private boolean isStarting;
    private long slowestNanos;

    Batch(List<Run> runs, String timeout, Semaphore permits, Predicate<Run> handle) {
        this.runs = runs;
        this.handle = handle;
        this.permits = permits;
        timeoutNanos = 1e9 * (timeout.matches("\\d{1,6}(\\.\\d+)?") ? Double.parseDouble(timeout) : TIMEOUT_SECS_MAX);
        isDone = new boolean[runs.size()];
    }

    /**
     * Handles the runs, and returns the ids of those that failed or did not finish in time, which xcron retries. Timers
     * are always waited for, because a platform may freeze the process after the response, with their transactions.
     */
    List<String> run(boolean areTimers) {
        Background.daemon(() -> work(false)).start();
        long leftNanos = areTimers ? Long.MAX_VALUE : (long) (timeoutNanos * RESPONSE_SHARE) - elapsedNanos();
        Background.await(ended, Duration.ofNanos(leftNanos));
        return failedIds();
    }

    private void work(boolean hasPermit) {
        synchronized (this) {
            isStarting = false;
        }

        try {
            for (int index = takeRun(); index >= 0; index = takeRun()) {
                addWorker();
                long began = System.nanoTime();
                boolean succeeded = handle.test(runs.get(index));
                endRun(index, succeeded, System.nanoTime() - began);
                // An interrupt that a handler has left behind must not fail the worker's next run.
                Thread.interrupted();
            }
        } finally {
            endWorker(hasPermit);
        }
    }

    /** Returns the index of the next run, or -1 if there is none or no time for it. */
    private synchronized int takeRun() {
        boolean hasTime = elapsedNanos() + slowestNanos < timeoutNanos * WORK_SHARE;
        return hasTime && next < runs.size() ? next++ : -1;
    }

    private synchronized void endRun(int index, boolean succeeded, long tookNanos) {
        isDone[index] = succeeded;
        slowestNanos = Math.max(slowestNanos, tookNanos);
    }

    private void addWorker() {
        synchronized (this) {
            if (isStarting || next == runs.size() || !permits.tryAcquire()) {
                return;
            }
            isStarting = true;
            workers++;
        }

        try {
            Background.daemon(() -> work(true)).start();
        } catch (OutOfMemoryError e) {
            // The process may start no more threads. isStarting stays set, so the present workers finish the batch.
            endWorker(true);
        }
    }

    private synchronized void endWorker(boolean hasPermit) {
        if (hasPermit) {
            permits.release();
        }
        if (--workers == 0) {
            ended.complete(null);
        }
    }

    private synchronized List<String> failedIds() {
        List<String> failed = new ArrayList<>();
        for (int index = 0; index < runs.size(); index++) {
            if (!isDone[index]) {
                failed.add(runs.get(index).id());
            }
        }
        return failed;
    }

    private long elapsedNanos() {
        return System.nanoTime() - startNanos;
    }
}

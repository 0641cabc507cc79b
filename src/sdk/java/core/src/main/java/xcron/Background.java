package xcron;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;

/** Helpers for background work on daemon threads, which never keep the JVM alive. */
final class Background {
    static final System.Logger LOG = System.getLogger("xcron");
    private static final ScheduledThreadPoolExecutor ALARMS = new ScheduledThreadPoolExecutor(1, Background::outside);

    static {
        ALARMS.setRemoveOnCancelPolicy(true);
        ALARMS.setKeepAliveTime(1, TimeUnit.MINUTES);
        ALARMS.allowCoreThreadTimeOut(true);
    }

    private Background() { }

    static Thread daemon(Runnable work) {
        Thread thread = new Thread(work, "xcron");
        thread.setDaemon(true);
        return thread;
    }

    /** Returns a daemon thread that inherits no thread-local values, because they may select the caller's shard. */
    static Thread outside(Runnable work) {
        Thread thread = new Thread(null, work, "xcron", 0, false);
        thread.setContextClassLoader(Thread.currentThread().getContextClassLoader());
        thread.setDaemon(true);
        return thread;
    }

    /** Runs the action after the delay. It must not block, because all alarms share one thread. */
    static Future<?> alarm(Duration delay, Runnable action) {
        return ALARMS.schedule(action, delay.toNanos(), TimeUnit.NANOSECONDS);
    }

    /**
     * Repeats the work until the returned executor is shut down. Of consecutive failures, only the first is a warning.
     */
    static ExecutorService repeat(String what, Duration pause, Callable<?> work) {
        ScheduledExecutorService executor = Executors.newSingleThreadScheduledExecutor(Background::daemon);
        AtomicBoolean isFailing = new AtomicBoolean();
        executor.scheduleWithFixedDelay(() -> {
            try {
                work.call();
                isFailing.set(false);
            } catch (Throwable e) {
                LOG.log(isFailing.getAndSet(true) ? Level.DEBUG : Level.WARNING, what + " failed: " + e);
            }
        }, pause.toMillis(), pause.toMillis(), TimeUnit.MILLISECONDS);
        return executor;
    }

    /** Waits up to {@code limit} for the future, and returns whether it has completed, normally or not. */
    static boolean await(Future<?> future, Duration limit) {
        try {
            future.get(limit.toNanos(), TimeUnit.NANOSECONDS);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        } catch (ExecutionException | TimeoutException e) {
            // Ignored, because the caller can read the outcome from the future.
        }
        return future.isDone();
    }
}

package xcron;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;

/**
 * Creates timers' tasks in the background, so that a checkout holds no locks during a request. The queue may lose
 * tasks: their rows are marked as unconfirmed, so {@code reconcile} creates them. It never uses the database, where a
 * frozen process would keep its locks.
 */
final class TaskQueue {
    private static final int TASKS_MAX = 10_000;
    private static final Duration TIMEOUT = Duration.ofSeconds(5);
    /** The pause after a request that was not full, so that a busy process sends few requests. */
    private static final Duration PAUSE = Duration.ofMillis(100);

    private record Unsent(TimerTasks destination, TimerRow timer, String stamp) { }

    private final BlockingQueue<Unsent> queue = new LinkedBlockingQueue<>(TASKS_MAX);
    /** One thread, which ends when idle. One waiting call of {@link #send} is enough, because it empties the queue. */
    private final Executor sender = new ThreadPoolExecutor(0, 1, 10, TimeUnit.SECONDS, new LinkedBlockingQueue<>(1),
            Background::daemon, new ThreadPoolExecutor.DiscardPolicy());
    private final TimerTasks tasks;
    private final TimerSetup setup;

    TaskQueue(TimerTasks tasks, TimerSetup setup) {
        // There are no retries, because a process that was frozen meanwhile would send an outdated delay.
        this.tasks = new TimerTasks(tasks.client().withLimits(TIMEOUT, 0), tasks.url(), tasks.signWith());
        this.setup = setup;
    }

    void add(TimerRow timer, String stamp) {
        queue.offer(new Unsent(tasks.atCurrentUrl(), timer, stamp));
        sender.execute(this::send);
    }

    private void send() {
        while (!queue.isEmpty()) {
            List<Unsent> page = new ArrayList<>();
            queue.drainTo(page, Table.PAGE_ROWS);
            sendPage(page);

            if (page.size() < Table.PAGE_ROWS) {
                LockSupport.parkNanos(PAUSE.toNanos());
            }
        }
    }

    private void sendPage(List<Unsent> page) {
        try {
            List<Definition> definitions = page.stream()
                    .map(unsent -> unsent.destination.define(unsent.timer, unsent.stamp)).toList();
            tasks.create(definitions).entrySet().stream().findFirst().ifPresent(refusal ->
                    fail("xcron has refused \"" + refusal.getKey() + "\": " + refusal.getValue().detail()));
        } catch (RuntimeException e) {
            fail(Errors.summary(e));
        }
    }

    private void fail(String reason) {
        setup.forgetAccepted();
        Background.LOG.log(Level.WARNING, "the task of a timer is left to reconcile: " + reason);
    }
}

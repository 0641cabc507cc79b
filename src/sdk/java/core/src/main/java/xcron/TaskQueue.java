package xcron;

import java.lang.System.Logger.Level;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * Creates timers' tasks in the background, so that SQLite's only write lock is not held during a request. The queue
 * may lose tasks: their rows are marked as unsent, so {@code reconcile} creates them.
 */
final class TaskQueue {
    private static final int TASKS_MAX = 10_000;

    private final BlockingQueue<Definition> queue = new LinkedBlockingQueue<>(TASKS_MAX);
    /** One thread, which ends when idle. One waiting call of {@link #send} is enough, because it empties the queue. */
    private final Executor sender = new ThreadPoolExecutor(0, 1, 10, TimeUnit.SECONDS, new LinkedBlockingQueue<>(1),
            Background::daemon, new ThreadPoolExecutor.DiscardPolicy());
    private final TimerTasks tasks;
    private final TimerSetup setup;

    TaskQueue(TimerTasks tasks, TimerSetup setup) {
        this.tasks = tasks;
        this.setup = setup;
    }

    void add(Definition task) {
        queue.offer(task);
        sender.execute(this::send);
    }

    private void send() {
        while (!queue.isEmpty()) {
            List<Definition> page = new ArrayList<>();
            queue.drainTo(page, Table.PAGE_ROWS);

            try {
                tasks.create(page).forEach((key, problem) -> Background.LOG.log(Level.WARNING,
                        "xcron has refused the timer \"" + key + "\": " + problem.detail()));
            } catch (XcronException e) {
                setup.markDown(e);
                queue.clear();
            }
        }
    }
}

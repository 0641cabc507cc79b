package xcron;

import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.Collectors;

/** Deletes the tasks of cancelled and replaced timers. JDBC has no commit hook, so this polls the timers' rows. */
final class ObsoleteTasks {
    /** Beyond either limit, an obsolete task stays in xcron, which costs one ignored callback. */
    private static final int TIMERS_MAX = 10_000;
    private static final long COMMIT_WAIT_MS_MAX = 30_000;

    /** The timers whose removal may not have committed yet. Here {@code checkMs} is the deadline for that commit. */
    private final BlockingQueue<TimerRow> queue = new LinkedBlockingQueue<>(TIMERS_MAX);

    void add(TimerRow timer) {
        if (!timer.token().isEmpty()) {
            long untilMs = System.currentTimeMillis() + COMMIT_WAIT_MS_MAX;
            queue.offer(new TimerRow(timer.id(), timer.token(), "", 0, timer.arms(), untilMs));
        }
    }

    void deleteCommitted(Database database, Table<TimerRow> table, TimerTasks tasks) throws Exception {
        for (int left = queue.size(); left > 0; left -= Table.PAGE_ROWS) {
            List<TimerRow> page = new ArrayList<>();
            queue.drainTo(page, Math.min(left, Table.PAGE_ROWS));

            List<TimerRow> stored = database.transaction(tx -> table.read(tx, Table.ids(page), ""));
            Set<String> liveTokens = stored.stream().map(TimerRow::token).collect(Collectors.toSet());

            List<TimerRow> gone = new ArrayList<>();
            for (TimerRow timer : page) {
                if (!liveTokens.contains(timer.token())) {
                    gone.add(timer);
                } else if (timer.checkMs() > System.currentTimeMillis()) {
                    queue.offer(timer);
                }
            }
            tasks.delete(gone);
        }
    }
}

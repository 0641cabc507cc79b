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

    /** A timer, without its definition, whose removal has until {@code untilMs} to commit. */
    private record Removal(TimerRow timer, boolean hasHistory, long untilMs) { }

    private final BlockingQueue<Removal> queue = new LinkedBlockingQueue<>(TIMERS_MAX);

    void add(TimerRow timer) {
        if (!timer.token().isEmpty()) {
            TimerRow brief = new TimerRow(timer.id(), timer.token(), "", timer.dueMs(), timer.arms(), 0);
            queue.offer(new Removal(brief, timer.hasHistory(), System.currentTimeMillis() + COMMIT_WAIT_MS_MAX));
        }
    }

    void deleteCommitted(Database database, Table<TimerRow> table, TimerTasks tasks) throws Exception {
        for (int left = queue.size(); left > 0; left -= Table.PAGE_ROWS) {
            List<Removal> page = new ArrayList<>();
            queue.drainTo(page, Math.min(left, Table.PAGE_ROWS));

            List<String> ids = page.stream().map(removal -> removal.timer.id()).toList();
            List<TimerRow> stored = database.transaction(tx -> table.read(tx, ids, ""));
            Set<String> liveTokens = stored.stream().map(TimerRow::token).collect(Collectors.toSet());

            long nowMs = System.currentTimeMillis();
            List<TimerRow> gone = new ArrayList<>();
            for (Removal removal : page) {
                // The removal may have been rolled back. Once the timer is due, its task may be the proof that it ran.
                if (removal.hasHistory && removal.timer.dueMs() <= nowMs) {
                    continue;
                }

                if (!liveTokens.contains(removal.timer.token())) {
                    gone.add(removal.timer);
                } else if (removal.untilMs > nowMs) {
                    queue.offer(removal);
                }
            }
            tasks.delete(gone);
        }
    }
}

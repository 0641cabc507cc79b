package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.function.Function;

/**
 * One call of {@link Timers#reconcile}: finds the timers in the database that are overdue or were never sent to xcron,
 * and repairs or creates the xcron task of each. A task that is retrying or has failed is never replaced, because
 * alerts depend on the task's age and on its unresolved failure.
 */
final class Reconciliation {
    private static final long WORK_MS_MAX = 15_000;
    /** How many tasks are read at once. One at a time would not get through a large backlog in five minutes. */
    private static final int READS_AT_ONCE = 8;

    private final long beganMs = System.currentTimeMillis();
    private final InternalTransactions database;
    private final Table<TimerRow> table;
    private final TimerTasks tasks;
    private final Duration every;
    private final Function<TimerRow, Definition> define;
    /**
     * The keys of the timers whose tasks this reconciliation could not repair. They do not hold up other rows, and the
     * next call tries them again.
     */
    private final Set<String> failedKeys = ConcurrentHashMap.newKeySet();
    /** The tasks that have ended, and keep a history. They are not deleted: their handler may have just committed. */
    private final Set<String> proofs = ConcurrentHashMap.newKeySet();
    private volatile String failure;

    Reconciliation(InternalTransactions database, Table<TimerRow> table, TimerTasks tasks, Duration every,
            Function<TimerRow, Definition> define) {
        this.database = database;
        this.table = table;
        this.tasks = tasks.atCurrentUrl();
        this.every = every;
        this.define = define;
    }

    void run() throws Exception {
        ExecutorService readers = Executors.newFixedThreadPool(READS_AT_ONCE, Background::daemon);
        try {
            for (boolean hasMore = true; hasMore && hasTime();) {
                List<TimerRow> page = database.transaction(tx -> table.due(tx, beganMs));
                hasMore = !page.isEmpty() && repair(page, readers) && page.size() == Table.PAGE_ROWS;
            }
        } finally {
            readers.shutdownNow();
        }

        if (failure != null) {
            throw new XcronException(failure, null);
        }
    }

    private boolean hasTime() {
        return System.currentTimeMillis() < beganMs + WORK_MS_MAX;
    }

    /**
     * Repairs the tasks of a page of timers. Returns false if other transactions have locked all the rows, because
     * reading again would return the same page.
     */
    private boolean repair(List<TimerRow> page, ExecutorService readers) throws Exception {
        Set<TimerRow> checked = ConcurrentHashMap.newKeySet();
        Set<TimerRow> lost = ConcurrentHashMap.newKeySet();
        List<Future<?>> checks = new ArrayList<>();
        List<TimerRow> unconfirmed = new ArrayList<>();
        for (TimerRow timer : page) {
            if (timer.isUnconfirmed()) {
                unconfirmed.add(timer);
            } else {
                checks.add(readers.submit(() -> check(timer, checked, lost)));
            }
        }

        // These tasks usually exist already. Creating them under the same ids takes one request, and reading them many.
        create(unconfirmed);
        checked.addAll(unconfirmed);

        for (Future<?> check : checks) {
            check.get();
        }

        List<TimerRow> replaced = replaceTasks(lost);
        boolean hasProgressed = database.onPrimary(table,
                tx -> planNextChecks(tx, checked, replaced) || !table.due(tx, beganMs).equals(page));
        tasks.delete(replaced.stream().filter(timer -> !proofs.contains(timer.taskId())).toList());
        return hasProgressed;
    }

    private void check(TimerRow timer, Set<TimerRow> checked, Set<TimerRow> lost) {
        if (!hasTime()) {
            return;
        }

        checked.add(timer);
        try {
            if (!timer.token().isEmpty() && !keepTaskGoing(timer)) {
                lost.add(timer);
            }
        } catch (XcronException e) {
            fail(timer.id(), "the task of the timer \"" + timer.id() + "\" was not checked: " + e.getMessage());
        }
    }

    /** Creates new tasks for the timers, and returns the timers that got one. */
    private List<TimerRow> replaceTasks(Set<TimerRow> lost) throws Exception {
        if (lost.isEmpty()) {
            return List.of();
        }

        // Read the rows again. When many timers come due at once, most have run since the page was read.
        List<TimerRow> stored = database.transaction(tx -> table.read(tx, Table.ids(lost), ""));
        List<TimerRow> pending = stored.stream().filter(lost::contains).toList();

        create(pending.stream().map(timer -> timer.with(timer.arms() + 1, 0)).toList());
        return pending.stream().filter(timer -> !failedKeys.contains(timer.id())).toList();
    }

    private void create(List<TimerRow> timers) {
        tasks.create(timers.stream().map(define).toList()).forEach((key, problem) ->
                fail(key, "xcron has refused the timer \"" + key + "\": " + problem.detail()));
    }

    /** Updates the checked rows that are unchanged and unlocked, and returns whether there were any. */
    private boolean planNextChecks(Connection tx, Set<TimerRow> checked, List<TimerRow> replaced) throws SQLException {
        List<TimerRow> locked = table.tryLock(tx, Table.ids(checked)).stream().filter(checked::contains).toList();

        List<TimerRow> updated = new ArrayList<>();
        for (TimerRow timer : locked) {
            if (timer.token().isEmpty()) {
                table.delete(tx, timer.id());
            } else if (failedKeys.contains(timer.id())) {
                updated.add(timer.with(timer.arms(), System.currentTimeMillis()));
            } else {
                updated.add(timer.armed(timer.arms() + (replaced.contains(timer) ? 1 : 0), every));
            }
        }

        table.updateAll(tx, updated);
        return !locked.isEmpty();
    }

    private void fail(String key, String reason) {
        failedKeys.add(key);
        failure = reason;
    }

    /** Asks for another attempt if the timer's task needs one. Returns false if the timer needs a new task. */
    private boolean keepTaskGoing(TimerRow timer) {
        JsonNode task = tasks.client().get(timer.taskId()).orElseGet(Json::object);
        if (timer.hasHistory() && hasEndedCleanly(task)) {
            proofs.add(timer.taskId());
        }

        if (task.hasNonNull("paused")) {
            return true;
        }
        if (!tasks.callsUs(task)) {
            return false;
        }
        if (!task.path("retrying").isEmpty()) {
            return true;
        }
        if (task.path("status").asText().equals("pending")) {
            // A task that someone has postponed is replaced, because the row decides when the timer is due.
            long latestMs = Math.max(timer.dueMs(), System.currentTimeMillis()) + every.toMillis();
            return !isAfter(task.path("next_due_at"), latestMs);
        }

        for (JsonNode outcome : task.path("outcomes")) {
            if (outcome.path("open").asBoolean()) {
                redrive(timer, outcome);
                return true;
            }
        }
        return false;
    }

    private static boolean hasEndedCleanly(JsonNode task) {
        boolean hasOpenFailure = task.path("outcomes").findValues("open").stream().anyMatch(JsonNode::asBoolean);
        boolean isActive = task.path("status").asText().equals("pending") || !task.path("retrying").isEmpty();
        return !task.isEmpty() && !isActive && !hasOpenFailure;
    }

    private static boolean isAfter(JsonNode time, long ms) {
        return time.isTextual() && Instant.parse(time.asText()).toEpochMilli() > ms;
    }

    /** Asks xcron to retry a failed run. A refusal is not an error, because someone may just have done the same. */
    private void redrive(TimerRow timer, JsonNode run) {
        var body = Map.of("fires", List.of(Map.of("task", timer.taskId(), "fire_id", run.path("fire_id"))));
        tasks.client().call("POST", "/v1/fires:redrive", body).path("refused")
                .forEach(refusal -> Background.LOG.log(Level.INFO, "a failed timer was not retried: " + refusal));
    }
}

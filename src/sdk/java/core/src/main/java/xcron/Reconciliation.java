package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/**
 * One call of {@link Timers#reconcile}: finds the timers in the database that are overdue or were never sent to xcron,
 * and repairs or creates the xcron task of each. A task that is retrying or has failed is never replaced, because
 * alerts depend on the task's age and on its unresolved failure.
 */
final class Reconciliation {
    private static final long WORK_MS_MAX = 15_000;
    /**
     * The longest delay of the default retry policy. If an overdue timer's next attempt is further away than this, the
     * reconciliation asks xcron to make that attempt now.
     */
    private static final long RETRY_WAIT_MS_MAX = 600_000;

    private enum Action { WAIT, REARM, BRING_FORWARD, REDRIVE }

    private final long beganMs = System.currentTimeMillis();
    private final Database database;
    private final Table<TimerRow> table;
    private final TimerTasks tasks;
    private final Duration every;
    /**
     * The keys of the timers whose tasks this reconciliation could not repair. They do not hold up other rows, and the
     * next call tries them again.
     */
    private final Set<String> failedKeys = new HashSet<>();
    private String failure;

    Reconciliation(Database database, Table<TimerRow> table, TimerTasks tasks, Duration every) {
        this.database = database;
        this.table = table;
        this.tasks = tasks;
        this.every = every;
    }

    void run() throws Exception {
        for (boolean hasMore = true; hasMore && hasTime();) {
            List<TimerRow> page = database.transaction(tx -> table.due(tx, beganMs));
            hasMore = !page.isEmpty() && repair(page) && page.size() == Table.PAGE_ROWS;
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
    private boolean repair(List<TimerRow> page) throws Exception {
        List<TimerRow> checked = new ArrayList<>();
        List<TimerRow> lost = new ArrayList<>();
        for (int index = 0; index < page.size() && hasTime(); index++) {
            TimerRow timer = page.get(index);
            checked.add(timer);
            try {
                if (!timer.token().isEmpty() && !keepTaskGoing(timer)) {
                    lost.add(timer);
                }
            } catch (XcronException e) {
                fail(timer.id(), "the task of the timer \"" + timer.id() + "\" was not checked: " + e.getMessage());
            }
        }
        // Read the rows of the timers that seem to need a new task again. When many timers come due at once, most have
        // been handled and deleted since the page was read, and need none.
        lost.retainAll(database.transaction(tx -> table.read(tx, Table.ids(lost), "")));
        tasks.create(lost.stream().map(timer -> timer.with(timer.arms() + 1, 0)).toList()).forEach((key, problem) ->
                fail(key, "xcron has refused the timer \"" + key + "\": " + problem.detail()));
        List<TimerRow> replaced = lost.stream().filter(timer -> !failedKeys.contains(timer.id())).toList();
        boolean hasProgressed = database.transaction(tx -> {
            List<TimerRow> locked = table.tryLock(tx, Table.ids(checked)).stream().filter(checked::contains).toList();
            for (TimerRow timer : locked) {
                if (timer.token().isEmpty()) {
                    table.delete(tx, timer.id());
                } else if (failedKeys.contains(timer.id())) {
                    table.update(tx, timer.with(timer.arms(), System.currentTimeMillis()));
                } else {
                    table.update(tx, timer.armed(timer.arms() + (replaced.contains(timer) ? 1 : 0), every));
                }
            }
            return !locked.isEmpty() || !table.due(tx, beganMs).equals(page);
        });
        tasks.delete(replaced);
        return hasProgressed;
    }

    private void fail(String key, String reason) {
        failedKeys.add(key);
        failure = reason;
    }

    /** Asks for another attempt if the timer's task needs one. Returns false if the timer needs a new task. */
    private boolean keepTaskGoing(TimerRow timer) {
        JsonNode task = tasks.client().get(timer.taskId()).orElseGet(Json::object);
        Action action = decide(timer, task, System.currentTimeMillis());
        if (action == Action.BRING_FORWARD) {
            JsonNode history = tasks.client().call("GET", Xcron.path("tasks", timer.taskId()) + "/fires", null);
            redrive(timer, history.at("/in_progress/0"));
        } else if (action == Action.REDRIVE) {
            redrive(timer, openFailure(task));
        }
        return action != Action.REARM;
    }

    /** Chooses how to repair an overdue timer's task. {@code task} is an empty object if xcron does not have it. */
    private Action decide(TimerRow timer, JsonNode task, long nowMs) {
        if (task.hasNonNull("paused")) {
            return Action.WAIT;
        }
        if (!tasks.callsUs(task)) {
            return Action.REARM;
        }
        if (!task.path("retrying").isEmpty()) {
            boolean isFar = isAfter(task.at("/retrying/0/retry_at"), nowMs + RETRY_WAIT_MS_MAX);
            return isFar ? Action.BRING_FORWARD : Action.WAIT;
        }
        if (task.path("status").asText().equals("pending")) {
            boolean isPostponed = isAfter(task.path("next_due_at"), Math.max(timer.dueMs(), nowMs) + every.toMillis());
            return isPostponed ? Action.REARM : Action.WAIT;
        }
        return openFailure(task).isEmpty() ? Action.REARM : Action.REDRIVE;
    }

    private static boolean isAfter(JsonNode time, long ms) {
        return time.isTextual() && Instant.parse(time.asText()).toEpochMilli() > ms;
    }

    private static JsonNode openFailure(JsonNode task) {
        for (JsonNode outcome : task.path("outcomes")) {
            if (outcome.path("open").asBoolean()) {
                return outcome;
            }
        }
        return Json.object();
    }

    /**
     * Asks xcron to retry the run now. A missing run or a refusal is not an error, because the run may just have ended.
     */
    private void redrive(TimerRow timer, JsonNode run) {
        if (run.has("fire_id")) {
            var body = Map.of("fires", List.of(Map.of("task", timer.taskId(), "fire_id", run.get("fire_id"))));
            tasks.client().call("POST", "/v1/fires:redrive", body).path("refused")
                    .forEach(refusal -> Background.LOG.log(Level.INFO, "a timer was not retried early: " + refusal));
        }
    }
}

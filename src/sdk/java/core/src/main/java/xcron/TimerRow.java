package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;

/**
 * A timer's database row.
 *
 * @param token a random id that changes each time the key is scheduled; empty in a placeholder row that only locks its
 *     key, and in the marker row that replaces a timer's row while its handler runs
 * @param arms how many times the timer's task has been replaced
 * @param checkMs when {@code Timers.reconcile} next checks that the timer has a working task; 0 if xcron may not have
 *     the task yet
 */
record TimerRow(String id, String token, String definition, long dueMs, int arms, long checkMs) implements Table.Row {
    private static final int DEFINITION_BYTES_MAX = 16_000;
    private static final int LABELS_MAX = 8;
    private static final String KEY_LABEL = "xcron-key";
    /** The longest wait between two checks of a row, so that a lost task is replaced within five minutes. */
    private static final long BACKOFF_MS_MAX = Duration.ofMinutes(3).toMillis();
    private static final List<String> OPTIONS = List.of("retry", "flow", "labels", "overdue_after", "history");
    private static final Duration HISTORY_MAX = Duration.ofDays(365);

    static TimerRow blank(String key) {
        // Reject trailing spaces: MySQL ignores them in comparisons, so two different keys would collide.
        if (!key.matches("[^\\p{Cc}\\p{Cs}]{1,255}(?<! )")) {
            throw new IllegalArgumentException(
                    "a timer's key has 1 to 255 characters, without control characters or a trailing space");
        }
        return new TimerRow(key, "", "", 0, 0, 0);
    }

    /**
     * Returns the row that replaces a timer's row while its handler runs; see {@link Table#markerId}. If a handler
     * commits the marker and then fails, the marker is removed 30 days later. The marker must outlast the task's
     * retries and its open failure, because a callback that finds no marker succeeds.
     */
    static TimerRow marker(String token) {
        long removalMs = System.currentTimeMillis() + Duration.ofDays(30).toMillis();
        return new TimerRow(Table.markerId(token), "", "", 0, 0, removalMs);
    }

    static TimerRow of(String key, String handler, Definition timer) {
        ObjectNode rest = timer.fields().deepCopy();
        ObjectNode definition = rest.deepCopy().retain(OPTIONS).put("handler", handler);
        definition.set("body", rest.withObject("/callback").remove("body"));
        JsonNode when = rest.remove(OPTIONS).remove("schedule");
        String after = when.path("after").asText();
        if (rest.size() != 1 || !rest.path("callback").isEmpty() || when.size() != 1
                || !when.has("at") && !after.matches("\\d+ms")) {
            throw new IllegalArgumentException("a timer has `at` or `after`, and optionally a body and " + OPTIONS);
        }
        if (definition.hasNonNull("history")) {
            checkHistory(definition);
        }
        if (!when.has("at")) {
            definition.put("after_ms", Long.parseLong(after.replace("ms", "")));
        }
        long dueMs = when.has("at") ? Instant.parse(when.path("at").asText()).toEpochMilli()
                : System.currentTimeMillis() + definition.path("after_ms").asLong();
        if (Json.bytes(definition).length > DEFINITION_BYTES_MAX) {
            throw new IllegalArgumentException("a timer's body and options exceed " + DEFINITION_BYTES_MAX + " bytes");
        }
        return new TimerRow(blank(key).id, Texts.randomId(), definition.toString(), dueMs, 0, 0);
    }

    /** Refuses a bad history at once, because xcron's own refusal would come too late during an outage. */
    private static void checkHistory(ObjectNode definition) {
        String text = definition.at("/history/for").asText();
        long historyMs = text.matches("\\d{1,18}ms") ? Long.parseLong(text.replace("ms", "")) : 0;

        if (historyMs == 0 || historyMs > HISTORY_MAX.toMillis()) {
            throw new IllegalArgumentException("a timer's history must be a positive Duration of at most 365 days");
        }
        if (definition.path("labels").size() >= LABELS_MAX) {
            throw new IllegalArgumentException(
                    "a timer with a history can have at most 7 labels, because xcron finds it through the eighth");
        }
    }

    @Override
    public List<Object> values() {
        return List.of(token, definition, dueMs, arms, checkMs);
    }

    TimerRow with(int otherArms, long otherCheckMs) {
        return new TimerRow(id, token, definition, dueMs, otherArms, otherCheckMs);
    }

    /**
     * Returns a copy of the row for a timer whose task exists in xcron, with the time at which {@code Timers.reconcile}
     * next checks that task. The wait between checks doubles while the timer stays overdue.
     */
    TimerRow armed(int otherArms, Duration every) {
        long nowMs = System.currentTimeMillis();
        long waitMs = Math.min(Math.max(nowMs - dueMs, every.toMillis()), BACKOFF_MS_MAX);
        return with(otherArms, Math.max(dueMs, nowMs) + waitMs);
    }

    ObjectNode parsed() {
        return (ObjectNode) Json.parse(definition.getBytes(StandardCharsets.UTF_8));
    }

    /** Identifies the parts of the definition that xcron validates, other than the due time. */
    String optionsDigest() {
        ObjectNode stored = parsed();
        stored.remove(List.of("body", "after_ms"));
        return Texts.digest(stored.toString());
    }

    /** Whether the timer is not due yet, and {@code schedule} has left its task to the background. */
    boolean isUnconfirmed() {
        return checkMs == 0 && !token.isEmpty() && dueMs > System.currentTimeMillis();
    }

    boolean hasHistory() {
        try {
            return parsed().hasNonNull("history");
        } catch (RuntimeException e) {
            // A timer whose definition cannot be read has never had a task, and must still be cancellable.
            return false;
        }
    }

    String taskId() {
        return "timer-" + token + "-" + arms;
    }

    /** Builds the part of the timer's task that the row determines. {@link TimerTasks#define} adds the rest. */
    Definition task() {
        ObjectNode stored = parsed();
        // Only a schedule that waits for xcron has a first task and a planned check. Others send the remaining delay.
        boolean isAwaited = arms == 0 && checkMs != 0;
        long afterMs = isAwaited ? stored.path("after_ms").asLong() : dueMs - System.currentTimeMillis();
        Definition when = stored.has("after_ms")
                ? Definition.after(Duration.ofMillis(afterMs)) : Definition.at(Instant.ofEpochMilli(dueMs));
        // A task that replaces an overdue timer's task is due now, so put the original due time in its name, where
        // alerts show it.
        String name = arms == 0 || afterMs >= 0 ? Texts.clip(id, 128)
                : Texts.clip(id, 100) + " (due " + Instant.ofEpochSecond(dueMs / 1_000) + ")";
        Definition task = new Definition(stored.retain(OPTIONS).setAll(when.fields()))
                .with("/id", taskId()).with("/name", name).body(Map.of("key", id, "token", token));
        return withKeyLabel(task);
    }

    /** Adds the label that lets xcron find a task by its timer's key, unless the timer's own labels leave no room. */
    private Definition withKeyLabel(Definition task) {
        JsonNode labels = task.fields().path("labels");
        if (!task.fields().hasNonNull("labels")) {
            return task.with("/labels", Map.of(KEY_LABEL, Texts.digest(id)));
        }

        boolean hasRoom = labels.isObject() && labels.size() < LABELS_MAX && !labels.has(KEY_LABEL);
        return hasRoom ? task.with("/labels/" + KEY_LABEL, Texts.digest(id)) : task;
    }
}

package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;

/** A task's schedule, callback and options. Each method returns a changed copy. */
public final class Definition {
    private final ObjectNode fields;

    Definition(ObjectNode fields) {
        this.fields = fields;
    }

    public static Definition at(Instant time) {
        return schedule("at", Instant.ofEpochMilli(time.plusNanos(999_999).toEpochMilli()).toString());
    }

    public static Definition after(Duration delay) {
        return schedule("after", delay.isNegative() ? Duration.ZERO : delay);
    }

    public static Definition every(Duration interval) {
        return schedule("every", interval);
    }

    /** Runs at an interval such as "2w" or "3mo", which keeps the local time of {@code /schedule/start_at}. */
    public static Definition every(String interval) {
        return schedule("every", interval);
    }

    /** Runs repeatedly. Each run is due {@code delay} after the previous run has ended. */
    public static Definition fixedDelay(Duration delay) {
        return every(delay).with("/schedule/fixed_delay", true);
    }

    /** Runs on a cron schedule. Five fields are read as in a crontab, and six as in Spring's {@code @Scheduled}. */
    public static Definition cron(String expression, String zone) {
        Definition task = schedule("cron", expression).with("/schedule/timezone", zone);
        return expression.strip().split("\\s+").length == 6 ? task.with("/schedule/dialect", "spring") : task;
    }

    private static Definition schedule(String kind, Object value) {
        return new Definition(Json.object()).with("/schedule/" + kind, value);
    }

    /** Sets the callback's URL. */
    public Definition to(String url) {
        return with("/callback/url", url);
    }

    /** Sets the callback's URL, and the name of the secret that signs it. An empty name stands for the URL's secret. */
    public Definition to(String url, String signWith) {
        return "".equals(signWith) ? to(url) : to(url).with("/callback/sign_with", signWith);
    }

    public Definition body(Object body) {
        return withNode("/callback/body", Json.tree(body));
    }

    public Definition calendar(String name) {
        return with("/schedule/calendar/name", name);
    }

    /**
     * Makes the task run once for each period. {@code unit} is its length: "hour", "day", "business_day", "week" or
     * "month".
     */
    public Definition period(String unit) {
        return with("/period/unit", unit);
    }

    /**
     * Sets a built-in retry policy: "persistent" (for three days, resuming as soon as the receiver works again),
     * "patient", "quick" or "none".
     */
    public Definition retry(String policy) {
        return with("/retry", policy);
    }

    /** Sets how long after its due time an unfinished run is reported as overdue. Default: 15 minutes. */
    public Definition overdueAfter(Duration delay) {
        return with("/overdue_after", delay);
    }

    /** Sets how long outcomes are kept, up to 365 days. That of a finished timer is the proof that it ran. */
    public Definition history(Duration keepFor) {
        return with("/history/for", keepFor);
    }

    /** Makes each run a long job. With a {@link Receiver}, xcron notices a dead process after a minute. */
    public Definition longJob(Duration timeout) {
        return with("/callback/completion/timeout", timeout);
    }

    public Definition longJob(Duration timeout, Duration heartbeat) {
        return longJob(timeout).with("/callback/completion/heartbeat", heartbeat);
    }

    /** Sets any field of the API by its JSON Pointer, such as "/callback/timeout". */
    public Definition with(String pointer, Object value) {
        if (!pointer.startsWith("/")) {
            throw new IllegalArgumentException("a field's pointer starts with a slash: " + pointer);
        }
        // Round durations up to milliseconds, because a task must never be early.
        JsonNode node = Json.tree(value instanceof Duration time ? time.plusNanos(999_999).toMillis() + "ms" : value);
        return withNode(pointer, node);
    }

    private Definition withNode(String pointer, JsonNode node) {
        ObjectNode copy = fields.deepCopy();
        int last = pointer.lastIndexOf('/');
        (last == 0 ? copy : copy.withObject(pointer.substring(0, last))).set(pointer.substring(last + 1), node);
        return new Definition(copy);
    }

    /** Returns a copy of this definition with the fields of the JSON object merged into it. */
    public Definition merge(String json) {
        try {
            return new Definition(Json.MAPPER.readerForUpdating(fields.deepCopy()).readValue(json));
        } catch (IOException | ClassCastException e) {
            throw new IllegalArgumentException("not a JSON object: " + e.getMessage(), e);
        }
    }

    ObjectNode fields() {
        return fields;
    }
}

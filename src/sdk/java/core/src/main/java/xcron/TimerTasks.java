package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** Manages the xcron tasks that call the application when each timer is due. */
record TimerTasks(Xcron client, Supplier<String> url, String signWith) {
    static final int DEFAULT_CONCURRENCY = 3;

    /**
     * Creates the timers' tasks. Returns xcron's error for each timer whose task was not created, by the timer's key.
     */
    Map<String, Problem> create(List<TimerRow> timers) {
        Map<String, Problem> problems = create(timers, TimerRow::task);
        // xcron rejects due times that have passed by its own clock. Create those tasks again, to run at once.
        List<TimerRow> late = timers.stream()
                .filter(timer -> problems.containsKey(timer.id()) && problems.get(timer.id()).code().equals("past"))
                .toList();
        late.forEach(timer -> problems.remove(timer.id()));
        problems.putAll(create(late, timer -> timer.task().with("/schedule", Map.of("after", "0s"))));
        return problems;
    }

    private Map<String, Problem> create(List<TimerRow> timers, Function<TimerRow, Definition> task) {
        JsonNode results = batch(timers.stream().map(task).map(this::withCallback).toList());
        Map<String, Problem> problems = new HashMap<>();
        for (int index = 0; index < timers.size(); index++) {
            JsonNode problem = results.path(index).path("problem");
            if (problem.isObject() && !problem.path("code").asText().equals("id_taken")) {
                problems.put(timers.get(index).id(), Json.as(problem, Problem.class));
            }
        }
        return problems;
    }

    private JsonNode withCallback(Definition task) {
        return (task.fields().hasNonNull("flow") ? task : task.with("/flow", flow())).to(url.get(), signWith).fields();
    }

    /** Whether the task calls this application at its current URL. */
    boolean callsUs(JsonNode task) {
        // xcron may show a secret in the query as "***".
        String shown = Stream.of(task.at("/callback/url").asText().split("=\\*{3}", -1)).map(Pattern::quote)
                .collect(Collectors.joining("=[^&]*"));
        return url.get().matches(shown) && task.at("/callback/sign_with").asText().equals(signWith);
    }

    /**
     * The name of the flow (an xcron queue with its own limits) that limits how many of this application's timers run
     * at once.
     */
    String flow() {
        return "timers-" + urlDigest();
    }

    private String urlDigest() {
        return Texts.sha256(url.get()).substring(0, 16);
    }

    void delete(List<TimerRow> timers) {
        batch(timers.stream().map(timer -> Map.of("delete", timer.taskId())).toList());
    }

    boolean isOnTestClock() {
        return client.call("GET", "/v1/clock", null).path("frozen").asBoolean();
    }

    /**
     * Sets the concurrency limit of the timers' flow (their queue in xcron), and returns the limit in force. With a
     * null {@code concurrency}, a limit that an operator has set stays. A flow with an owner, such as one that
     * {@code xcron apply} manages, is never changed.
     */
    int limitFlow(Integer concurrency) {
        String path = Xcron.path("flows", flow());
        JsonNode stored = client.call("GET", path, null);
        if (stored.hasNonNull("owner")) {
            return stored.path("concurrency").asInt(Integer.MAX_VALUE);
        }
        int wanted = concurrency == null ? stored.path("concurrency").asInt(DEFAULT_CONCURRENCY) : concurrency;
        if (wanted != stored.path("concurrency").asInt()) {
            client.call("PUT", path, Json.object().put("concurrency", wanted).set("rate", stored.get("rate")));
        }
        return wanted;
    }

    void putReconciler(Duration every) {
        // The body uses the last_success placeholder, because xcron then treats a successful run as covering the
        // earlier failed ones, and marks those failures as resolved.
        Definition task = Definition.every(every).to(url.get(), signWith).body(Map.of("reconcile", "{{last_success}}"))
                .with("/callback/template", true).with("/callback/timeout", "1m")
                // While the application is down, one run keeps retrying and later runs are skipped, so that the outage
                // causes only one alert.
                .with("/overlap", "skip").with("/retry", Map.of("max_attempts", 1_000, "factor", 1, "max_delay", "7d"))
                .with("/retry/initial_delay", every);
        String id = "timers-reconcile-" + urlDigest();
        client.call("PUT", Xcron.path("tasks", id) + "?revive=true", task.fields());
    }

    private JsonNode batch(List<?> items) {
        return items.isEmpty() ? Json.object() : client.call("POST", "/v1/tasks:batch", items).path("results");
    }
}

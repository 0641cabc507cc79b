package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** Manages the xcron tasks that call the application when each timer is due. */
record TimerTasks(Xcron client, Supplier<String> url, String signWith) {
    private static final Pattern PLAIN_HANDLER_NAME = Pattern.compile("[A-Za-z0-9._-]{1,40}");

    /** Returns a copy for other threads, because the URL may depend on the calling thread, as with shards. */
    TimerTasks atCurrentUrl() {
        String current = url.get();
        return new TimerTasks(client, () -> current, signWith);
    }

    /** Builds the task of a timer whose row is in the database with this stamp, which may be empty. */
    Definition define(TimerRow timer, String stamp) {
        Definition task = timer.task().to(url.get(), signWith);
        if (!stamp.isEmpty()) {
            task = task.with("/callback/body/database", stamp);
        }

        String handler = timer.parsed().path("handler").asText();
        task = task.with("/callback/body/handler", handler);
        if (!task.fields().hasNonNull("retry")) {
            task = task.retry("persistent");
        }

        if (task.fields().hasNonNull("flow")) {
            return task.with("/callback/body/own_flow", true);
        }

        String suffix = PLAIN_HANDLER_NAME.matcher(handler).matches() ? handler : Texts.digest(handler);
        return task.with("/flow", flow() + ":" + suffix);
    }

    /** Creates timers' tasks. Returns xcron's error for each task that was not created, by the timer's key. */
    Map<String, Problem> create(List<Definition> tasks) {
        Map<String, Problem> problems = createOnce(tasks);

        // xcron rejects due times that have passed by its own clock. Create those tasks again, to run at once.
        List<Definition> late = new ArrayList<>();
        for (Definition task : tasks) {
            Problem problem = problems.get(keyOf(task));
            if (problem != null && problem.code().equals("past")) {
                problems.remove(keyOf(task));
                late.add(task.with("/schedule", Map.of("after", "0s")));
            }
        }

        problems.putAll(createOnce(late));
        return problems;
    }

    private Map<String, Problem> createOnce(List<Definition> tasks) {
        JsonNode results = batch(tasks.stream().map(Definition::fields).toList());

        Map<String, Problem> problems = new HashMap<>();
        for (int index = 0; index < tasks.size(); index++) {
            JsonNode problem = results.path(index).path("problem");
            if (problem.isObject() && !problem.path("code").asText().equals("id_taken")) {
                problems.put(keyOf(tasks.get(index)), Json.as(problem, Problem.class));
            }
        }
        return problems;
    }

    private static String keyOf(Definition task) {
        return task.fields().at("/callback/body/key").asText();
    }

    /** Whether the task calls this application at its current URL. */
    boolean callsUs(JsonNode task) {
        // xcron may show a secret in the query as "***".
        String shown = Stream.of(task.at("/callback/url").asText().split("=\\*{3}", -1)).map(Pattern::quote)
                .collect(Collectors.joining("=[^&]*"));
        return url.get().matches(shown) && task.at("/callback/sign_with").asText().equals(signWith);
    }

    /** The name of the flow (an xcron queue) whose limits and pause apply to the timers of all handlers. */
    String flow() {
        return "timers-" + Texts.digest(url.get());
    }

    private String reconcilerId() {
        return "timers-reconcile-" + Texts.digest(url.get());
    }

    void delete(List<TimerRow> timers) {
        batch(timers.stream().map(timer -> Map.of("delete", timer.taskId())).toList());
    }

    boolean isOnTestClock() {
        return client.call("GET", "/v1/clock", null).path("frozen").asBoolean();
    }

    JsonNode readFlow() {
        return client.call("GET", Xcron.path("flows", flow()), null);
    }

    /** Sets the concurrency of the stored flow, and keeps its rate. Returns the changed flow. */
    JsonNode limitFlow(JsonNode stored, int concurrency) {
        ObjectNode limits = Json.object().put("concurrency", concurrency).set("rate", stored.get("rate"));
        client.call("PUT", Xcron.path("flows", flow()), limits);
        return stored.<ObjectNode>deepCopy().setAll(limits);
    }

    /** Puts the task that calls {@code reconcile}. */
    void putReconciler(Duration every) {
        // The body uses the last_success placeholder, because xcron then treats a successful run as covering the
        // earlier failed ones, and marks those failures as resolved.
        Definition task = Definition.every(every).to(url.get(), signWith).body(Map.of("reconcile", "{{last_success}}"))
                .with("/callback/template", true).with("/callback/timeout", "1m")
                // While the application is down, one run keeps retrying and later runs are skipped, so that the outage
                // causes only one alert.
                .with("/overlap", "skip").with("/retry", Map.of("max_attempts", 1_000, "factor", 1, "max_delay", "7d"))
                .with("/retry/initial_delay", every);

        // A new interval would otherwise cancel the run in progress, which may be the one that does this setup.
        client.call("PUT", Xcron.path("tasks", reconcilerId()) + "?revive=true&open_runs=keep", task.fields());
    }

    private JsonNode batch(List<?> items) {
        return items.isEmpty() ? Json.object() : client.call("POST", "/v1/tasks:batch", items).path("results");
    }
}

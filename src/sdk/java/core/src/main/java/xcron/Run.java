package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.lang.reflect.Type;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.CancellationException;
import java.util.function.Function;
import java.util.regex.Pattern;
import java.util.stream.IntStream;

/**
 * One run of a task, as a handler receives it. Unless the run arrived in a batch (several runs in one request), the
 * callback's signature covers only the id and the body.
 */
public final class Run {
    static final String TEST_ID_PREFIX = "7e577e577e577e57";

    private static final System.Logger LOG = System.getLogger("xcron.run");
    private static final Pattern NAME = Pattern.compile("[!-~]{1,120}");

    private record ParsedTime(String text, Instant instant) { }

    /** The latest due time. The runs of a burst share theirs, and parsing it is a fifth of the work for a run. */
    private static volatile ParsedTime latestDue = new ParsedTime("1970-01-01T00:00:00Z", Instant.EPOCH);

    private final String id;
    private final String namespace;
    private final String task;
    private final Instant due;
    private final long generation;
    private final JsonNode body;
    private final Function<String, String> headers;
    private final JobState jobState = new JobState();
    private TimerResponse timerResponse = new TimerResponse((name, value) -> { });
    /** The output of a long job, or null in any other run. */
    private volatile JobOutput output;

    private Run(JsonNode item, Function<String, String> headers) {
        id = name(item.path("id").textValue());
        namespace = name(headers.apply("xcron-namespace"));
        task = name(item.path("task").textValue());
        due = parseDue(item.path("due").asText());
        generation = Long.parseLong(item.path("generation").asText());
        body = item.path("body");
        this.headers = headers;
    }

    /** Parses a callback into its runs: one for a plain callback, and several for a batch. */
    static List<Run> read(Function<String, String> headers, byte[] bytes) {
        JsonNode json = Json.parse(bytes);
        if (headers.apply("xcron-batch") == null) {
            ObjectNode item = Json.object().put("id", headers.apply("webhook-id"))
                    .put("task", headers.apply("xcron-task-id")).put("due", headers.apply("xcron-due"))
                    .put("generation", headers.apply("xcron-generation")).set("body", json);
            return List.of(new Run(item, headers));
        }
        if (!json.isArray()) {
            throw new IllegalArgumentException("a batch is an array");
        }
        return IntStream.range(0, json.size()).mapToObj(index -> new Run(json.get(index), headers)).toList();
    }

    private static Instant parseDue(String text) {
        ParsedTime parsed = latestDue;
        if (!parsed.text.equals(text)) {
            parsed = new ParsedTime(text, Instant.parse(text));
            latestDue = parsed;
        }
        return parsed.instant;
    }

    /** Validates an id or a name. The length is limited, because the run store keeps these values. */
    private static String name(String text) {
        if (text == null || !NAME.matcher(text).matches()) {
            throw new IllegalArgumentException("an id is missing or invalid");
        }
        return text;
    }

    /** The {@code webhook-id}, which is the same in every attempt. */
    public String id() {
        return id;
    }

    public String namespace() {
        return namespace;
    }

    public String task() {
        return task;
    }

    public Instant due() {
        return due;
    }

    /** A fencing token, which rises when another node takes over the task. */
    public long generation() {
        return generation;
    }

    /**
     * The hour, day, week or month that the run processes, such as "2027-03-02", or null if the task has no
     * periods.
     */
    public String period() {
        return header("xcron-period");
    }

    /** A header of the request, or null. */
    public String header(String name) {
        return headers.apply(name);
    }

    public <T> T body(Class<T> type) {
        return Json.as(body, type);
    }

    public Object body(Type type) {
        return Json.as(body, type);
    }

    /**
     * In a long job, returns a fencing token that rises each time xcron lets a receiver start one of the task's jobs.
     * In any other run, returns 0.
     */
    public long fence() {
        return jobState.fence();
    }

    /**
     * Whether a long job should stop. Once this has returned true, the job fails even if its handler returns normally.
     */
    public boolean isCancelled() {
        return jobState.observeCancel();
    }

    /** Reports how much of a long job is done, from 0 to 1. Throws if the job should stop. */
    public void progress(double fraction, String message) {
        if (isCancelled()) {
            throw new CancellationException("the run was cancelled or has timed out, or the receiver is closing");
        }
        jobState.setProgress(fraction, message);
    }

    /**
     * Writes a line to the logger {@code xcron.run} at INFO. In a long job, xcron also shows it as the job's output.
     * Any thread may call this method. It never waits for xcron, and never throws.
     */
    public void log(String text) {
        try {
            if (output != null) {
                output.append(String.valueOf(text));
            }
            LOG.log(System.Logger.Level.INFO, "run " + id + " of task " + task + ": " + text);
        } catch (RuntimeException e) {
            // A broken logger must not fail the run, and leaves nowhere to report its own error.
        }
    }

    void setOutput(JobOutput jobOutput) {
        output = jobOutput;
    }

    TimerResponse timerResponse() {
        return timerResponse;
    }

    void setTimerResponse(TimerResponse response) {
        timerResponse = response;
    }

    JobState jobState() {
        return jobState;
    }
}

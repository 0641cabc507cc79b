package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import java.net.http.HttpClient;
import java.time.Duration;
import java.time.LocalDate;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;

/**
 * A client for the API, which retries and fails over by itself. Threads may share one, and there is nothing to close.
 * In Spring, define your own bean to pass it an {@link HttpClient} with a proxy or a client certificate.
 */
public final class Xcron {
    private final Sender sender;
    private final String namespace;
    private final Sharing.Mode mode;
    private final Sharing sharing;

    /** Creates a client. {@code api} is the URL of one node, or several URLs separated by commas. */
    public Xcron(String api) {
        // Reading a response never blocks, so it can stay on the selector's thread, which saves a switch of threads.
        this(api, HttpClient.newBuilder().connectTimeout(Duration.ofSeconds(3)).executor(Runnable::run).build());
    }

    /** Creates a client that uses your HttpClient, for example for custom TLS or proxy settings. */
    public Xcron(String api, HttpClient http) {
        this(new Sender(http, nodes(api), new AtomicInteger(), "", Sender.DEFAULT_TIMEOUT, 4), "",
                Sharing.Mode.AUTOMATIC);
    }

    private Xcron(Sender sender, String namespace, Sharing.Mode mode) {
        this.sender = sender;
        this.namespace = namespace;
        this.mode = mode;
        this.sharing = new Sharing(sender, scoped("POST", "/v1/tasks:batch"), mode);
    }

    private static List<String> nodes(String api) {
        List<String> urls = Stream.of(api.split(",", -1)).map(url -> url.strip().replaceAll("/+$", "")).toList();
        if (!urls.stream().allMatch(url -> url.matches("https?://[^\\s@?#]+"))) {
            // Leave the URL out of the message, because it may contain a password.
            throw new IllegalArgumentException("a node's URL must look like http://HOST:PORT, without credentials");
        }
        return urls;
    }

    public Xcron withToken(String token) {
        if (!token.strip().matches("[!-~]*")) {
            throw new IllegalArgumentException("the token has an invalid character");
        }
        return new Xcron(new Sender(sender.http(), sender.nodes(), sender.current(), token.strip(), sender.timeout(),
                sender.retries()), namespace, mode);
    }

    public Xcron withNamespace(String name) {
        return new Xcron(sender, name, mode);
    }

    /**
     * Returns a client with this timeout per attempt, and this many retries after each node has been tried once.
     * Default: 10 seconds, and 4.
     */
    public Xcron withLimits(Duration timeout, int retries) {
        if (timeout.toMillis() < 1 || retries < 0) {
            throw new IllegalArgumentException("the timeout must be positive, and retries at least 0");
        }
        return new Xcron(sender.with(timeout, retries), namespace, mode);
    }

    /**
     * Returns a client that combines concurrent deletes, and creates that have an id, into batch requests. By default,
     * only such creates are batched, and only while two others are in flight.
     */
    public Xcron withSharedRequests() {
        return new Xcron(sender, namespace, Sharing.Mode.EXPLICIT);
    }

    /** Returns a client that never batches calls, so each call sends its own request. */
    public Xcron withoutSharedRequests() {
        return new Xcron(sender, namespace, Sharing.Mode.OFF);
    }

    private JsonNode shared(JsonNode item, String method, String target, Object body) {
        return sharing.write(item, failed -> call(method, target, body, Map.of(), failed).json());
    }

    /** Creates a task. It also succeeds if an identical task has this id. */
    public Written create(String id, Definition task) {
        JsonNode fields = task.with("/id", id).fields();
        // Two kinds of create are never batched. One without an id needs its own idempotency key to be retried safely.
        // One with a "period" field needs the notes in the response, which batch results lack.
        if (id == null || fields.hasNonNull("period") || fields.has("delete")) {
            return Json.as(call("POST", "/v1/tasks", fields), Written.class);
        }
        return Json.as(shared(fields, "POST", "/v1/tasks", fields), Written.class);
    }

    /**
     * Creates a task, or replaces its definition. If the definition has no {@code period}, the task keeps its stored
     * {@code period} and {@code needs} (the tasks that it waits for). {@code task.with("/period", null)} removes both.
     * A definition with {@code delivery} likewise keeps {@code overdue_after}.
     */
    public Written put(String id, Definition task) {
        // Makes the PUT remove a fixed delay that it omits. Fields such as `period` are not listed, so a PUT that
        // omits them keeps them.
        Map<String, String> headers = Map.of("xcron-known-fields", "schedule.fixed_delay");
        return Json.as(call("PUT", path("tasks", id), task.fields(), headers).json(), Written.class);
    }

    public Optional<JsonNode> get(String id) {
        try {
            return Optional.of(call("GET", path("tasks", id), null));
        } catch (XcronException.Rejected e) {
            if (!e.problem().code().equals("task_not_found")) {
                throw e;
            }
            return Optional.empty();
        }
    }

    /** Deletes a task. Once this call has returned, xcron starts no further attempt to send the task's callback. */
    public Deleted delete(String id) {
        return Json.as(shared(Json.object().put("delete", id), "DELETE", path("tasks", id), null), Deleted.class);
    }

    /** Returns an array of the task's running jobs, with their latest output. Requires the scope {@code write}. */
    public JsonNode getLiveOutput(String id) {
        return call("GET", path("tasks", id) + "/output", null).path("jobs");
    }

    /**
     * Replaces the output that is shown for a running job, and returns whether readers can see it. A handler of a
     * {@link Receiver} calls {@link Run#log} instead.
     *
     * @param token the last segment of the job's report URL
     * @param lines how many line feeds the job has written since it started
     * @param claimant the id with which the job was claimed, or null if it was not claimed
     */
    public boolean sendJobOutput(String token, String output, long lines, String claimant) {
        JsonNode update = Json.object().put("output", output).put("lines", lines).put("claimant", claimant);
        return call("POST", path("reports", token) + "/output", update).path("kept").asBoolean();
    }

    /** Creates or replaces a calendar whose weekend is Saturday and Sunday. Runs after {@code validUntil} wait. */
    public void putCalendar(String name, Collection<LocalDate> holidays, LocalDate validUntil) {
        call("PUT", path("calendars", name), Map.of("holidays", holidays, "valid_until", validUntil));
    }

    /**
     * Calls any route, such as "/v1/tasks?status=paused". The body may be null. A response that is not JSON becomes
     * a text node. A write that a node may have received is not repeated.
     */
    public JsonNode request(String method, String target, Object body) {
        // Without a leading slash, the path would extend the host name, and the token could go to another host.
        if (!target.startsWith("/")) {
            throw new IllegalArgumentException("a path starts with a slash");
        }
        Sender.Effect effect = method.equals("GET") ? Sender.Effect.READ : Sender.Effect.UNREPEATABLE;
        Object json = body instanceof Definition task ? task.fields() : body;
        return sender.send(method, scoped(method, target), json, effect, Map.of()).json();
    }

    JsonNode call(String method, String target, Object body) {
        return call(method, target, body, Map.of()).json();
    }

    /** Calls a route that is safe to retry, and checks that the response is a JSON object. */
    Sender.Result call(String method, String target, Object body, Map<String, String> headers) {
        return call(method, target, body, headers, null);
    }

    private Sender.Result call(String method, String target, Object body, Map<String, String> headers,
            Sender.Attempt first) {
        Sender.Effect effect = method.equals("GET") ? Sender.Effect.READ : Sender.Effect.IDEMPOTENT;
        Sender.Result result = sender.send(method, scoped(method, target), body, effect, headers, first);
        if (!result.json().isObject()) {
            throw new XcronException("the response is not one of xcron's", null);
        }
        return result;
    }

    Sender sender() {
        return sender;
    }

    private String scoped(String method, String target) {
        boolean hasNamespace = target.contains("?namespace=") || target.contains("&namespace=");
        if (namespace.isEmpty() || hasNamespace || !Routes.takesNamespace(method, target)) {
            return target;
        }
        return target + (target.contains("?") ? "&" : "?") + "namespace=" + Texts.escape(namespace);
    }

    static String path(String kind, String name) {
        if (name.matches("\\.{0,2}")) {
            throw new IllegalArgumentException("\"" + name + "\" cannot be used as an id or a name");
        }
        return "/v1/" + kind + "/" + Texts.escape(name);
    }
}

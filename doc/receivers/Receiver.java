// Receives callbacks of xcron: java Receiver.java 9000
//
// Drops repeats and requests of replaced nodes, and responds after the work. It remembers in memory: to outlive a
// restart, use a database.
// With a secret of `xcron secret` in WEBHOOK_SECRET it refuses what xcron has not signed.
import com.sun.net.httpserver.Headers;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Executors;
import java.util.stream.Stream;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

public class Receiver {
    private static final int REMEMBERED_MAX = 100_000, RUNNING_MAX = 1_000, BODY_BYTES_MAX = 4 << 20, THREADS = 64;
    private static final String TEST_ID_PREFIX = "7e577e577e577e57";
    private static final Duration REPORT_TIMEOUT = Duration.ofSeconds(4);
    /** The pause between heartbeats, and before a report is repeated. */
    private static final long REPORT_PAUSE_MS = 1_000;
    /** No report URL is valid for longer. */
    private static final Duration REPORT_RETRY_MAX = Duration.ofDays(14);

    /** One execution of a callback, or of an item of a batch. */
    static class Run {
        String id, task, body;
        long generation;
        // Only for a long job.
        final String claimant = UUID.randomUUID().toString();
        volatile List<String> urls = List.of();
        volatile boolean hasWon, isCancelled;
        volatile long fence;
    }

    /** Stands for your code. It throws unless all is done, and should stop when `run.isCancelled`. */
    private static void work(Run run) throws Exception {
        System.out.println("working on " + run.task + " " + run.body);
    }

    /** Forgets its oldest entries. */
    static class Memory<V> extends LinkedHashMap<String, V> {
        @Override
        protected boolean removeEldestEntry(Map.Entry<String, V> eldest) {
            return size() > REMEMBERED_MAX;
        }
    }

    private final Map<String, Boolean> handled = new Memory<>();
    private final Map<String, Long> newest = new Memory<>();
    private final Map<String, Run> running = new HashMap<>();
    private final HttpClient client = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    /** Not if somebody sends an old request again: its time is signed too. */
    private static boolean isSigned(Headers headers, byte[] body) {
        // Two while the secret is changed, with a blank between them.
        String secrets = System.getenv().getOrDefault("WEBHOOK_SECRET", "");
        if (secrets.isBlank()) return true;
        String timestamp = headers.getFirst("webhook-timestamp"), given = headers.getFirst("webhook-signature");
        if (timestamp == null || given == null) return false;
        try {
            if (Math.abs(System.currentTimeMillis() / 1000 - Long.parseLong(timestamp)) >= 300) return false;
            for (String secret : secrets.split(" ")) {
                Mac mac = Mac.getInstance("HmacSHA256");
                mac.init(new SecretKeySpec(Base64.getDecoder().decode(secret.replace("whsec_", "")), "HmacSHA256"));
                mac.update((headers.getFirst("webhook-id") + "." + timestamp + ".").getBytes());
                byte[] right = mac.doFinal(body);
                for (String signature : given.split(" ")) {
                    if (MessageDigest.isEqual(Base64.getDecoder().decode(signature.replace("v1,", "")), right)) return true;
                }
            }
        } catch (GeneralSecurityException | IllegalArgumentException error) {
            System.err.println(error);
        }
        return false;
    }

    /** The report URL of a long job, at each origin. Empty for a plain callback. */
    private static List<String> reportUrls(Headers headers) {
        if (!headers.containsKey("xcron-report-url")) return List.of();
        String path = URI.create(headers.getFirst("xcron-report-url")).getRawPath();
        return Stream.of(headers.getFirst("xcron-report-origins").split(",")).map(origin -> origin.trim() + path).toList();
    }

    private HttpResponse<String> post(String url, String fields) throws IOException, InterruptedException {
        var request = HttpRequest.newBuilder(URI.create(url)).timeout(REPORT_TIMEOUT)
            .header("content-type", "application/json").POST(HttpRequest.BodyPublishers.ofString("{" + fields + "}"));
        return client.send(request.build(), HttpResponse.BodyHandlers.ofString());
    }

    /** Repeats a report until an origin accepts it, and notes the answer in `run`. False if all refuse it for good. */
    private boolean report(Run run, String fields) throws InterruptedException {
        for (var end = Instant.now().plus(REPORT_RETRY_MAX); Instant.now().isBefore(end); Thread.sleep(REPORT_PAUSE_MS)) {
            var urls = run.urls;
            int refusals = 0;
            for (String url : urls) {
                try {
                    var response = post(url, fields + ",\"claimant\":\"" + run.claimant + "\"");
                    // This node cannot take claims yet.
                    if (response.statusCode() == 400 && response.body().contains("claimant")) response = post(url, fields);
                    int status = response.statusCode();
                    var answer = members(response.body());
                    // The answer for a replaced URL is about an earlier attempt.
                    if (status == 200 && answer.containsKey("cancel") && urls.equals(run.urls)) {
                        if (answer.get("cancel").equals("true")) run.isCancelled = true;
                        if (answer.containsKey("fence")) run.fence = Long.parseLong(answer.get("fence"));
                        return true;
                    }
                    System.err.println("a report of " + run.id + " failed: " + status + " " + answer.get("detail"));
                    if (status / 100 == 4 && status != 408 && status != 429) refusals++;
                } catch (IOException error) {
                    System.err.println("a report of " + run.id + " failed: " + error);
                }
            }
            if (refusals == urls.size()) break;
        }
        return false;
    }

    /** Goes on after a cancel: xcron takes silence for the end of the work. */
    private void beat(Run run) {
        try {
            while (true) {
                Thread.sleep(REPORT_PAUSE_MS);
                report(run, "\"status\":\"running\"");
            }
        } catch (InterruptedException ended) {
            // The work has ended.
        }
    }

    /** Claims the run, works with heartbeats, and reports the outcome. */
    private void longJob(Run run) {
        var heartbeats = new Thread(() -> beat(run));
        try {
            run.hasWon = report(run, "\"status\":\"running\"") && !run.isCancelled;
            if (!run.hasWon) return;
            heartbeats.start();
            boolean hasSucceeded = perform(run);
            heartbeats.interrupt();
            report(run, hasSucceeded ? "\"status\":\"succeeded\",\"output\":\"done\"" : "\"status\":\"failed\"");
        } catch (InterruptedException error) {
            System.err.println("run " + run.id + " was not reported: " + error);
        } finally {
            if (!run.hasWon) finish(run, false);
        }
    }

    private boolean perform(Run run) {
        boolean hasSucceeded = false;
        try {
            work(run);
            hasSucceeded = true;
        } catch (Throwable error) { // Even after an Error, the run must not stay in progress.
            System.err.println("run " + run.id + " failed: " + error);
        }
        finish(run, hasSucceeded);
        return hasSucceeded;
    }

    private synchronized void finish(Run run, boolean hasSucceeded) {
        running.remove(run.id);
        if (hasSucceeded) handled.put(run.id, true);
    }

    /** Null if the run may start. */
    private synchronized String admit(Run run) {
        if (handled.containsKey(run.id)) return "repeated";
        if (run.generation < newest.getOrDefault(run.task, 0L)) return "outdated";
        Run earlier = running.get(run.id);
        if (earlier != null) {
            if (!earlier.hasWon || earlier.isCancelled || run.urls.isEmpty()) return "in progress"; // it may still fail
            earlier.urls = run.urls; // its next heartbeat claims again
            return "accepted";
        }
        if (running.size() >= RUNNING_MAX) return "busy";
        newest.put(run.task, run.generation);
        running.put(run.id, run);
        return null;
    }

    private String take(Headers headers, String id, String task, String generation, String body, List<String> urls) {
        if (id.startsWith(TEST_ID_PREFIX)) return "test call";
        // This header is not signed. If someone has added it to a real run, a success would lose that run.
        if ("true".equals(headers.getFirst("xcron-test")) || headers.getFirst("webhook-id").startsWith(TEST_ID_PREFIX)) {
            return "not a test id";
        }
        var run = new Run();
        run.id = id;
        // Two namespaces may have a task of the same name.
        run.task = headers.getFirst("xcron-namespace") + "/" + task;
        run.generation = Long.parseLong(generation);
        run.body = body;
        run.urls = urls;
        String known = admit(run);
        if (known != null) return known;
        if (urls.isEmpty()) return perform(run) ? "done" : "failed";
        new Thread(() -> longJob(run)).start();
        return "accepted";
    }

    /** The elements of a JSON array, or the names and values of an object in turn. It checks nothing: use your usual JSON library. */
    private static List<String> split(String json) {
        var parts = new ArrayList<String>();
        boolean isInString = false;
        for (int at = 0, start = 0, depth = 0; at < json.length(); at++) {
            char next = json.charAt(at);
            if (next == '"') isInString = !isInString;
            else if (isInString) at += next == '\\' ? 1 : 0;
            else if (next == '[' || next == '{') start = ++depth == 1 ? at + 1 : start;
            else if (next == ']' || next == '}' ? --depth == 0 : depth == 1 && (next == ',' || next == ':')) {
                parts.add(json.substring(start, at).trim());
                start = at + 1;
            }
        }
        return parts;
    }

    private static Map<String, String> members(String json) {
        var parts = split(json);
        var members = new HashMap<String, String>();
        // Names and ids have no escapes.
        for (int at = 1; at < parts.size(); at += 2) members.put(parts.get(at - 1).replace("\"", ""), parts.get(at));
        return members;
    }

    /** Lists the runs that are not done: xcron sends only those again. */
    private String takeBatch(Headers headers, String body) {
        var runs = split(body);
        if (runs.isEmpty()) return "not a batch of xcron";
        var failed = new ArrayList<String>();
        for (String json : runs) {
            var run = members(json);
            if (!run.keySet().containsAll(List.of("id", "task", "generation", "body"))) return "not a batch of xcron";
            String id = run.get("id").replace("\"", ""), task = run.get("task").replace("\"", "");
            if (status(take(headers, id, task, run.get("generation"), run.get("body"), List.of())) != 200) failed.add(run.get("id"));
        }
        return "{\"failed\":[" + String.join(",", failed) + "]}";
    }

    /** Unless it is a success, xcron sends the run again. */
    private static int status(String text) {
        return switch (text) {
            case "accepted" -> 202;
            case "not a batch of xcron" -> 400;
            case "unsigned" -> 401;
            case "outdated", "in progress", "not a test id" -> 409;
            case "too large" -> 413;
            case "failed" -> 500;
            case "busy" -> 503;
            default -> 200;
        };
    }

    private void answer(HttpExchange exchange) throws IOException {
        var headers = exchange.getRequestHeaders();
        byte[] bytes = exchange.getRequestBody().readNBytes(BODY_BYTES_MAX + 1);
        String text;
        if (bytes.length > BODY_BYTES_MAX) {
            text = "too large";
        } else if (!isSigned(headers, bytes)) {
            text = "unsigned";
        } else if (headers.containsKey("xcron-batch")) {
            text = takeBatch(headers, new String(bytes, "UTF-8"));
        } else {
            String id = headers.getFirst("webhook-id"), task = headers.getFirst("xcron-task-id");
            text = take(headers, id, task, headers.getFirst("xcron-generation"), new String(bytes, "UTF-8"), reportUrls(headers));
        }
        exchange.sendResponseHeaders(status(text), text.length());
        exchange.getResponseBody().write(text.getBytes());
        exchange.close();
    }

    public static void main(String[] arguments) throws IOException {
        var receiver = new Receiver();
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[0])), 0);
        server.createContext("/", receiver::answer);
        server.setExecutor(Executors.newFixedThreadPool(THREADS));
        server.start();
        System.out.println("listening on http://127.0.0.1:" + server.getAddress().getPort() + "/");
    }
}

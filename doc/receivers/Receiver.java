// Receives callbacks of xcron: java Receiver.java 9000
//
// Drops repeats and requests of replaced nodes, and answers before it works. It remembers in memory: to outlive a
// restart, use a database.
// With a secret of `xcron secret` in WEBHOOK_SECRET it refuses what xcron has not signed.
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
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.stream.Stream;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;

public class Receiver {
    record Job(String fire, String task, String body) {}

    /** Forgets its oldest entries. */
    static class Memory<V> extends LinkedHashMap<String, V> {
        @Override
        protected boolean removeEldestEntry(Map.Entry<String, V> eldest) {
            return size() > 100_000;
        }
    }

    private final Map<String, Boolean> handled = new Memory<>();
    private final Map<String, Long> newest = new Memory<>();
    private final BlockingQueue<Job> jobs = new ArrayBlockingQueue<>(1_000);
    /** The report URLs of each running long job, by webhook-id. */
    private final Map<String, List<String>> running = new ConcurrentHashMap<>();
    private final HttpClient client = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    /** Not if somebody sends an old request again: its time is signed too. */
    private static boolean isSigned(com.sun.net.httpserver.Headers headers, byte[] body) {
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
    private static List<String> reportUrls(com.sun.net.httpserver.Headers headers) {
        if (!headers.containsKey("xcron-report-url")) return List.of();
        String path = URI.create(headers.getFirst("xcron-report-url")).getRawPath();
        return Stream.of(headers.getFirst("xcron-report-origins").split(",")).map(origin -> origin.trim() + path).toList();
    }

    /** Tries each origin. True if xcron wants the job to stop. */
    private boolean report(List<String> urls, String json, int rounds) throws InterruptedException {
        for (int attempt = 0; attempt < rounds * urls.size(); attempt++) {
            var request = HttpRequest.newBuilder(URI.create(urls.get(attempt % urls.size()))).timeout(Duration.ofSeconds(5))
                .header("content-type", "application/json").POST(HttpRequest.BodyPublishers.ofString(json));
            try {
                var response = client.send(request.build(), HttpResponse.BodyHandlers.ofString());
                if (response.statusCode() == 200) return response.body().contains("\"cancel\":true");
                System.err.println("report failed: " + response.body());
            } catch (IOException error) {
                System.err.println("report failed: " + error);
            }
            Thread.sleep(1_000);
        }
        return false;
    }

    /** Reports nothing for a plain callback, which has no report URLs. */
    private void run(Job job) throws InterruptedException {
        boolean hasSucceeded = false;
        try {
            // A heartbeat. Send one between the steps of real work.
            if (report(running.getOrDefault(job.fire, List.of()), "{\"status\":\"running\",\"progress\":0}", 1)) return;
            System.out.println("working on " + job.task + " " + job.body);
            hasSucceeded = true;
        } finally {
            String result = hasSucceeded ? "{\"status\":\"succeeded\",\"output\":\"done\"}" : "{\"status\":\"failed\"}";
            report(finish(job.fire, hasSucceeded), result, 20);
        }
    }

    private synchronized List<String> finish(String fire, boolean hasSucceeded) {
        if (!hasSucceeded) handled.remove(fire); // so that a retry runs it again
        List<String> urls = running.remove(fire);
        return urls == null ? List.of() : urls;
    }

    private synchronized String take(String fire, String task, long generation, String body, List<String> urls) {
        if (generation < newest.getOrDefault(task, 0L)) return "outdated";
        if (running.replace(fire, urls) != null) return "running";
        if (handled.containsKey(fire)) return "repeated";
        if (jobs.remainingCapacity() == 0) return "busy";
        newest.put(task, generation);
        handled.put(fire, true);
        if (!urls.isEmpty()) running.put(fire, urls);
        jobs.add(new Job(fire, task, body));
        return urls.isEmpty() ? "accepted" : "running";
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

    /** Lists the runs that it refuses: xcron sends only those again. */
    private String takeBatch(String namespace, String body) {
        var runs = split(body);
        if (runs.isEmpty()) return "not a batch of xcron";
        var failed = new ArrayList<String>();
        for (String json : runs) {
            var parts = split(json);
            var run = new HashMap<String, String>();
            // Names and ids have no escapes.
            for (int at = 1; at < parts.size(); at += 2) run.put(parts.get(at - 1).replace("\"", ""), parts.get(at));
            if (!run.keySet().containsAll(List.of("id", "task", "generation", "body"))) return "not a batch of xcron";
            String fire = run.get("id").replace("\"", ""), task = namespace + "/" + run.get("task").replace("\"", "");
            String text = take(fire, task, Long.parseLong(run.get("generation")), run.get("body"), List.of());
            if (text.equals("outdated") || text.equals("busy")) failed.add(run.get("id"));
        }
        return "{\"failed\":[" + String.join(",", failed) + "]}";
    }

    private void work() {
        while (true) {
            try {
                run(jobs.take());
            } catch (InterruptedException | RuntimeException error) {
                System.err.println(error); // It was answered: xcron does not send it again.
            }
        }
    }

    private void answer(HttpExchange exchange) throws IOException {
        var headers = exchange.getRequestHeaders();
        byte[] bytes = exchange.getRequestBody().readAllBytes();
        String text;
        if (!isSigned(headers, bytes)) {
            text = "unsigned";
        } else if (headers.containsKey("xcron-batch")) {
            text = takeBatch(headers.getFirst("xcron-namespace"), new String(bytes, "UTF-8"));
        } else {
            long generation = Long.parseLong(headers.getFirst("xcron-generation"));
            String fire = headers.getFirst("webhook-id");
            // Two namespaces may have a task of the same name.
            String task = headers.getFirst("xcron-namespace") + "/" + headers.getFirst("xcron-task-id");
            text = take(fire, task, generation, new String(bytes, "UTF-8"), reportUrls(headers));
        }
        int status = switch (text) {
            case "running" -> 202;
            case "not a batch of xcron" -> 400;
            case "unsigned" -> 401;
            case "outdated" -> 409;
            case "busy" -> 503; // xcron sends it again
            default -> 200;
        };
        exchange.sendResponseHeaders(status, text.length());
        exchange.getResponseBody().write(text.getBytes());
        exchange.close();
    }

    public static void main(String[] arguments) throws IOException {
        var receiver = new Receiver();
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[0])), 0);
        server.createContext("/", receiver::answer);
        server.setExecutor(Executors.newFixedThreadPool(16));
        new Thread(receiver::work).start();
        server.start();
        System.out.println("listening on http://127.0.0.1:" + server.getAddress().getPort() + "/");
    }
}

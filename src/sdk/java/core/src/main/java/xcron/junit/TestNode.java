package xcron.junit;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.BiConsumer;
import java.util.function.Supplier;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import xcron.Xcron;

/**
 * A real xcron node for tests, whose clock moves only when you call {@code advance} or {@code advanceTo}. The binary
 * comes from XCRON_BIN or the PATH. As a static {@code @RegisterExtension} field it serves a whole class, and otherwise
 * one test.
 */
public final class TestNode implements BeforeAllCallback, AfterAllCallback, AfterEachCallback, AutoCloseable {
    private static final long WAIT_SECS_MAX = 60;

    /**
     * A callback that was made while the clock advanced. {@code status} is the HTTP status, or 0 if there was no
     * response.
     */
    public record Attempt(String task, Instant at, int attempt, int status) { }

    private final Process process;
    private final String url;
    private final Xcron client;
    private int classes;

    /** Starts the node with its clock at a time such as "2027-01-01T00:00:00Z". */
    public TestNode(String clock) {
        process = start(command("dev", "--clock", clock, "--port", "0", "--until-stdin-ends"));
        CompletableFuture<String> listening = new CompletableFuture<>();
        StringBuffer log = new StringBuffer();
        // Keep reading after startup, so that the node never blocks on a full pipe.
        Thread reader = new Thread(() -> {
            process.inputReader().lines().filter(line -> !listening.isDone()).forEach(line -> {
                log.append(line).append('\n');
                Matcher found = Pattern.compile("xcron listens on (http://[\\d.]+:\\d+)").matcher(line);
                found.results().forEach(match -> listening.complete(match.group(1)));
            });
            listening.complete("");
        });
        reader.setDaemon(true);
        reader.start();
        url = listening.completeOnTimeout("", WAIT_SECS_MAX, TimeUnit.SECONDS).join();
        if (url.isEmpty()) {
            process.destroyForcibly();
            throw new IllegalStateException("xcron did not start: " + log);
        }
        client = new Xcron(url);
    }

    public Xcron client() {
        return client;
    }

    /** The signing secret for a URL, or for a name in {@code sign_with}. */
    public String secret(String name) {
        String segment = URLEncoder.encode(name, StandardCharsets.UTF_8);
        return client.request("GET", "/v1/secrets/" + segment, null).at("/secrets/0").asText();
    }

    /** Points a Spring Boot test at this node: call it with {@code registry::add} in a dynamic property source. */
    public void configure(BiConsumer<String, Supplier<Object>> properties) {
        Map.of("api", url, "token", "", "namespace", "", "sign-with", "test", "secret", secret("test"),
                "url", "http://127.0.0.1:${local.server.port}${server.servlet.context-path:}")
                .forEach((name, value) -> properties.accept("xcron." + name, () -> value));
    }

    public TestNode apply(String file) {
        return apply(file, Map.of());
    }

    /** Applies a file of tasks and calendars. Its variables come from the map, or else from the environment. */
    public TestNode apply(String file, Map<String, String> variables) {
        ProcessBuilder command = command("apply", "--file", file, "--yes", "--api", url);
        command.environment().putAll(variables);
        Process apply = start(command);
        String output = apply.inputReader().lines().collect(Collectors.joining("\n"));
        if (apply.onExit().join().exitValue() != 0) {
            throw new IllegalArgumentException(output);
        }
        return this;
    }

    public Instant now() {
        return Instant.parse(client.request("GET", "/v1/clock", null).path("now").asText());
    }

    /**
     * Advances the clock, sends every callback that falls due, and returns the attempts. The clock waits up to a minute
     * of real time for each long job.
     */
    public List<Attempt> advance(Duration by) {
        return advanceTo(now().plus(by));
    }

    public List<Attempt> advanceTo(Instant to) {
        Xcron patient = client.withLimits(Duration.ofHours(1), 0);
        String lines = patient.request("POST", "/v1/clock/advance", Map.of("to", to, "wait", "1m")).asText();
        try {
            List<JsonNode> events = new ObjectMapper().readerFor(JsonNode.class).<JsonNode>readValues(lines).readAll();
            if (events.isEmpty() || !events.get(events.size() - 1).path("event").asText().equals("done")) {
                throw new IllegalStateException("the clock stopped on the way");
            }
            return events.stream().filter(event -> event.path("event").asText().equals("attempt"))
                    .map(event -> new Attempt(event.path("task").asText(), Instant.parse(event.path("at").asText()),
                            event.path("attempt").asInt(), event.path("status").asInt())).toList();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    @Override
    public void beforeAll(ExtensionContext context) {
        classes++;
    }

    @Override
    public void afterAll(ExtensionContext context) throws IOException {
        classes--;
        afterEach(context);
    }

    @Override
    public void afterEach(ExtensionContext context) throws IOException {
        if (classes == 0) {
            close();
        }
    }

    /** Stops the node, which removes its data. */
    @Override
    public void close() throws IOException {
        process.getOutputStream().close();
        if (process.onExit().completeOnTimeout(process, WAIT_SECS_MAX, TimeUnit.SECONDS).join().isAlive()) {
            process.destroyForcibly();
        }
    }

    private static ProcessBuilder command(String... arguments) {
        ProcessBuilder command = new ProcessBuilder(System.getenv().getOrDefault("XCRON_BIN", "xcron"));
        command.command().addAll(List.of(arguments));
        // The developer's settings for a real cluster must not reach the test's node.
        command.environment().keySet().removeIf(name -> name.startsWith("XCRON_"));
        return command.redirectErrorStream(true);
    }

    private static Process start(ProcessBuilder command) {
        try {
            return command.start();
        } catch (IOException e) {
            throw new UncheckedIOException("put xcron on the PATH, or set XCRON_BIN", e);
        }
    }
}

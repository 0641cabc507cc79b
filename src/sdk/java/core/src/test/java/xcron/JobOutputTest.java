package xcron;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** A job's output, against a server that plays the nodes /a and /b. */
@Timeout(120)
class JobOutputTest {
    static final String MARK = "[earlier output omitted]\n";
    static final int NO_RESPONSE = 0;

    final JobOutput output = new JobOutput(() -> { });
    final BlockingQueue<String> updatePaths = new LinkedBlockingQueue<>();
    volatile int updateStatus = 200;
    volatile JsonNode finalReport;
    HttpServer server;
    Sender nodes;

    @BeforeEach
    void open() throws IOException {
        server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", this::respond);
        server.start();

        String url = "http://127.0.0.1:" + server.getAddress().getPort();
        nodes = new Xcron(url + "/a," + url + "/b").sender();
    }

    @AfterEach
    void close() {
        server.stop(0);
    }

    void respond(HttpExchange exchange) throws IOException {
        String path = exchange.getRequestURI().getPath();
        JsonNode body = Json.parse(exchange.getRequestBody().readAllBytes());
        int status = 200;
        if (path.endsWith("/output")) {
            updatePaths.add(path);
            status = updateStatus;
        } else if (!body.path("status").asText().equals("running")) {
            // A heartbeat that was already on its way can arrive after the final report.
            finalReport = body;
        }

        if (status != NO_RESPONSE) {
            exchange.getResponseHeaders().set("content-type", "application/json");
            exchange.sendResponseHeaders(status, 0);
            exchange.getResponseBody().write(Json.bytes(Map.of("cancel", false, "kept", true)));
            exchange.close();
        }
    }

    String finalOutput(Handler handler) {
        Map<String, String> headers = Map.of("webhook-id", "run1", "xcron-namespace", "default", "xcron-task-id", "a",
                "xcron-due", "2027-01-01T00:00:00Z", "xcron-generation", "1", "xcron-report-url", "/v1/reports/run1.x");
        Run run = Run.read(headers::get, new byte[0]).get(0);

        new Job(nodes, run).execute(handler, succeeded -> { });
        return finalReport.path("output").asText();
    }

    @Test
    void longOutputFromSeveralThreadsIsCutBetweenLinesAndCountedInFull() {
        IntStream.range(0, 5_000).parallel().forEach(line -> output.append("账本 secret"));
        assertEquals(MARK + "账本 secret\n".repeat(1_168), output.update().path("output").asText());
        assertEquals(5_000, output.update().path("lines").asLong());
    }

    @Test
    void oneLongLineIsCutBetweenCharacters() {
        output.append("😀".repeat(20_000));
        assertEquals(MARK + "😀".repeat(4_089) + "\n", output.update().path("output").asText());
    }

    @Test
    void unchangedOutputIsSentAfterEveryThirdPause() {
        OutputSender sender = new OutputSender(nodes);
        for (int pause = 0; pause < 4; pause++) {
            sender.sendIfDue("", output.update());
        }
        assertEquals(2, updatePaths.size());
    }

    @Test
    void aFailedUpdateMovesToTheNextNode() {
        updateStatus = 502;
        OutputSender sender = new OutputSender(nodes);

        assertEquals(Duration.ofSeconds(3), sender.sendIfDue("", output.update()));
        sender.sendIfDue("", output.update());
        assertEquals(List.of("/a/output", "/b/output"), List.copyOf(updatePaths));
    }

    @Test
    void aNodeWithoutTheRouteIsAskedOnceAMinute() {
        updateStatus = 404;
        assertEquals(Duration.ofMinutes(1), new OutputSender(nodes).sendIfDue("", output.update()));
    }

    @Test
    void aJobSucceedsWhileItsUpdateHangs() {
        updateStatus = NO_RESPONSE;
        assertEquals("one\nnull\n", finalOutput(run -> {
            run.log("one\n");
            updatePaths.take();
            run.log(null);
        }));
    }

    @Test
    void aFullLogLeavesRoomForTheStackTrace() {
        String text = finalOutput(run -> {
            run.log("line\n".repeat(5_000));
            throw new IOException("the ledger is locked");
        });

        assertTrue(text.contains("line\njava.io.IOException: the ledger is locked"));
        assertTrue(text.length() <= 16 << 10);
    }
}

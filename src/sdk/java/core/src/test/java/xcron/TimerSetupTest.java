package xcron;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Sets up without a background loop, against a server that can be slow or forbidding. */
@Timeout(120)
class TimerSetupTest {
    final TimerSetup setup = new TimerSetup(Duration.ofHours(1));
    /** The latest body that was put under "flows" and under "tasks". */
    final Map<String, JsonNode> written = new ConcurrentHashMap<>();
    final CompletableFuture<Void> firstRequest = new CompletableFuture<>();
    volatile CompletableFuture<Void> firstResponse = CompletableFuture.completedFuture(null);
    volatile boolean forbidsFlows;
    volatile boolean forbidsWrites;
    HttpServer server;
    TimerTasks tasks;

    @BeforeEach
    void open() throws IOException {
        server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.setExecutor(Executors.newCachedThreadPool(Background::daemon));
        server.createContext("/", this::respond);
        server.start();

        Xcron client = new Xcron("http://127.0.0.1:" + server.getAddress().getPort());
        tasks = new TimerTasks(client.withLimits(Duration.ofHours(1), 0), () -> "http://127.0.0.1/timers", "shop");
    }

    @AfterEach
    void close() {
        firstResponse.complete(null);
        server.stop(0);
    }

    void respond(HttpExchange exchange) throws IOException {
        if (firstRequest.complete(null)) {
            firstResponse.join();
        }

        boolean isWrite = exchange.getRequestMethod().equals("PUT");
        String kind = exchange.getRequestURI().getPath().split("/")[2];
        if (isWrite) {
            written.put(kind, Json.parse(exchange.getRequestBody().readAllBytes()));
        }

        boolean isRefused = isWrite && forbidsWrites || kind.equals("flows") && forbidsFlows;
        Problem forbidden = new Problem(403, "forbidden", "", "not_done", "never");
        byte[] body = Json.bytes(isRefused ? forbidden : Map.of("name", "timers"));
        exchange.getResponseHeaders().set("content-type", "application/json");
        exchange.sendResponseHeaders(isRefused ? 403 : 200, body.length);
        exchange.getResponseBody().write(body);
        exchange.close();
    }

    @Test
    void aRequestPutsTheReconcilerAndNoLimit() {
        setup.runFromRequest(tasks);

        assertTrue(written.get("tasks").at("/callback/body").has("reconcile"));
        assertFalse(written.containsKey("flows"));
    }

    @Test
    void aTokenThatCannotReadTheFlowFollowsTheProtocol() {
        forbidsFlows = true;
        setup.setConcurrency(5);
        setup.runFromRequest(tasks);

        assertFalse(setup.isDown());
        assertEquals(5, setup.limit());
        assertTrue(written.containsKey("tasks"));
        assertFalse(written.containsKey("flows"));

        TimerRow timer = new TimerRow("key", "token", "{\"handler\": \"release\"}", 0, 0, 0);
        JsonNode task = tasks.define(timer, "").fields();
        assertEquals(tasks.flow() + ":release", task.path("flow").asText());
        assertEquals("release", task.at("/callback/body/handler").asText());
        assertEquals("persistent", task.path("retry").asText());
    }

    @Test
    void aRequestThatRacesTheFirstSetupHoldsNoTimerBack() throws Exception {
        firstResponse = new CompletableFuture<>();
        Background.daemon(() -> setup.runFromRequest(tasks)).start();
        firstRequest.get();

        setup.runFromRequest(tasks);

        assertFalse(setup.isDown());
    }

    @Test
    void aForbiddenSetupHoldsNoTimerBack() {
        forbidsWrites = true;
        setup.setConcurrency(5);
        setup.runFromRequest(tasks);

        assertFalse(setup.isDown());
    }
}

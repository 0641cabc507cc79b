package xcron;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpHandler;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** A client shares requests under load without being asked to, and each call still ends as it would alone. */
@Timeout(120)
class DefaultClientTest {
    private static final Definition TASK = Definition.after(Duration.ofHours(1));
    private static final Written WRITTEN = new Written("a", 1, null, null);
    private static final HttpHandler CREATED = respond(201, "{'id':'a','revision':1}");

    private final List<String> sent = new CopyOnWriteArrayList<>();
    private final CountDownLatch hanging = new CountDownLatch(2);
    private final ExecutorService callers = Executors.newCachedThreadPool();
    private HttpServer server;

    private static HttpHandler respond(int status, String json) {
        return exchange -> {
            exchange.getResponseHeaders().set("content-type", "application/json");
            exchange.sendResponseHeaders(status, 0);
            exchange.getResponseBody().write(json.replace('\'', '"').getBytes(StandardCharsets.UTF_8));
            exchange.close();
        };
    }

    private static String problem(String certainty, String retry) {
        return "{'code':'some','certainty':'" + certainty + "','retry':'" + retry + "'}";
    }

    private Xcron connect(HttpHandler onBatch, HttpHandler onSingle) throws IOException {
        server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", exchange -> {
            boolean isBatch = exchange.getRequestURI().getPath().endsWith(":batch");
            if (Json.parse(exchange.getRequestBody().readAllBytes()).path("id").asText().equals("hangs")) {
                hanging.countDown();
            } else {
                sent.add(isBatch ? "batch" : "single");
                (isBatch ? onBatch : onSingle).handle(exchange);
            }
        });
        server.start();
        return new Xcron("http://127.0.0.1:" + server.getAddress().getPort()).withLimits(Duration.ofMinutes(2), 1);
    }

    /** Keeps two creates in progress, so that the client shares further ones. */
    private Xcron busy(Xcron client) throws InterruptedException {
        for (int count = 0; count < 2; count++) {
            callers.submit(() -> client.create("hangs", TASK));
        }
        hanging.await();
        return client;
    }

    @AfterEach
    void stop() {
        callers.shutdownNow();
        server.stop(0);
    }

    @Test
    void onlyCreatesWithAnIdAndNoPeriodAreShared() throws Exception {
        Xcron client = busy(connect(respond(200, "{'results':[{'index':0,'id':'a','revision':1}]}"), CREATED));
        assertEquals(WRITTEN, client.create("a", TASK));
        client.create(null, TASK);
        client.create("a", TASK.period("day"));
        client.delete("a");
        assertEquals(List.of("batch", "single", "single", "single"), sent);
    }

    @Test
    void aLoneCreateSendsItsOwnRequest() throws Exception {
        Xcron client = connect(CREATED, CREATED);
        for (int count = 0; count < 3; count++) {
            client.create("a", TASK);
        }
        assertEquals(List.of("single", "single", "single"), sent);
    }

    @Test
    void sharingCanBeTurnedOff() throws Exception {
        busy(connect(CREATED, CREATED).withoutSharedRequests()).create("a", TASK);
        assertEquals(List.of("single"), sent);
    }

    @Test
    void aProxyThatBlocksBatchesFailsNoCallAndGetsNoSecondBatch() throws Exception {
        Xcron client = busy(connect(respond(403, "forbidden"), CREATED));
        assertEquals(List.of(WRITTEN, WRITTEN), List.of(client.create("a", TASK), client.create("a", TASK)));
        assertEquals(List.of("batch", "single", "single"), sent);
    }

    @Test
    void aRefusalAfterALostBatchIsUnknown() throws Exception {
        Xcron client = busy(connect(HttpExchange::close, respond(409, problem("not_done", "never"))));
        assertThrows(XcronException.UnknownOutcome.class, () -> client.create("a", TASK));
    }

    @Test
    void aCreateWhoseItemHasAnUnknownOutcomeIsRetried() throws Exception {
        HttpHandler unknown = respond(200, "{'results':[{'index':0,'problem':" + problem("unknown", "later") + "}]}");
        assertEquals(WRITTEN, busy(connect(unknown, CREATED)).create("a", TASK));
        assertEquals(List.of("batch", "single"), sent);
    }

    @Test
    void underARateLimitTheSharedRequestCountsAsTheFirstAttempt() throws Exception {
        HttpHandler limited = respond(429, problem("not_done", "later"));
        Xcron client = busy(connect(limited, limited));
        assertThrows(XcronException.Rejected.class, () -> client.create("a", TASK));
        assertEquals(List.of("batch", "single"), sent);
    }

    @Test
    void theTimeoutCoversTheHeadersAndTheBody() throws Exception {
        Xcron client = connect(CREATED, exchange -> {
            exchange.sendResponseHeaders(200, 100);
            exchange.getResponseBody().flush();
        }).withLimits(Duration.ofMillis(500), 0);
        for (String id : List.of("hangs", "a")) {
            Exception error = assertThrows(XcronException.UnknownOutcome.class, () -> client.create(id, TASK));
            assertTrue(error.getMessage().endsWith("in 500 ms"), error.getMessage());
        }
    }
}

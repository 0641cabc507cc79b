package xcron;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.fasterxml.jackson.databind.JsonNode;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.file.Path;
import java.sql.SQLException;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;
import org.sqlite.SQLiteDataSource;
import xcron.junit.TestNode;

@Timeout(120)
class TransactionalJobTest {
    @RegisterExtension
    static final TestNode NODE = new TestNode("2027-01-01T00:00:00Z");

    final String id = Texts.randomId();
    final CompletableFuture<Void> began = new CompletableFuture<>();
    final CompletableFuture<Void> ended = new CompletableFuture<>();
    Database database;
    SqlStore store;
    Receiver receiver;
    HttpServer server;

    @BeforeEach
    void open(@TempDir Path folder) throws Exception {
        SQLiteDataSource source = new SQLiteDataSource();
        source.setUrl("jdbc:sqlite:" + folder.resolve("shop.db"));
        database = Database.of(source);
        database.transaction(tx -> Dialect.execute(tx, "CREATE TABLE cleared (day INTEGER PRIMARY KEY)"));
        store = new SqlStore(database, Duration.ofHours(1));
        store.createTable();
        receiver = new Receiver(NODE.secret("shop"), NODE.client(), store, 1);
        server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.start();
    }

    @AfterEach
    void close() {
        NODE.client().delete(id);
        server.stop(0);
        store.close();
    }

    /** Starts a job that clears a day, and then does the further work in the same transaction. */
    void start(boolean rerun, Database.Work<?> further) throws Exception {
        Handler handler = new Handler() {
            @Override
            public void handle(Run run) throws Exception {
                try {
                    database.transaction(tx -> {
                        store.handleAndMarkDone(tx, run, same -> {
                            Dialect.execute(tx, "INSERT INTO cleared VALUES (1)");
                            began.complete(null);
                            further.run(tx);
                        });
                        return null;
                    });
                } finally {
                    ended.complete(null);
                }
            }

            @Override
            public boolean isTransactional() {
                return true;
            }
        };
        server.createContext("/", exchange -> {
            Map<String, String> headers = new HashMap<>();
            exchange.getRequestHeaders().forEach((name, values) -> headers.put(name, values.get(0)));
            Receiver.Reply reply = receiver.handle(handler, headers, exchange.getRequestBody().readAllBytes());
            exchange.sendResponseHeaders(reply.status(), -1);
            exchange.close();
        });
        NODE.client().put(id, Definition.after(Duration.ZERO).longJob(Duration.ofHours(1), Duration.ofHours(1))
                .to("http://127.0.0.1:" + server.getAddress().getPort(), "shop")
                .with("/callback/completion/rerun", rerun));
        began.get();
    }

    JsonNode await(String path, String pointer) throws InterruptedException {
        for (;; Thread.sleep(100)) {
            JsonNode found = NODE.client().request("GET", "/v1/tasks/" + id + path, null).at(pointer);
            if (found.isObject()) {
                return found;
            }
        }
    }

    JsonNode outcome() throws InterruptedException {
        return await("/fires", "/fires/0");
    }

    String count(String rows) throws Exception {
        return database.transaction(tx -> Dialect.execute(tx, "SELECT COUNT(*) FROM " + rows));
    }

    void awaitEndOfClaim() throws Exception {
        while (!count("xcron_runs WHERE id LIKE 'lease:%'").equals("0")) {
            Thread.sleep(100);
        }
    }

    @Test
    void aJobThatAShutdownRolledBackIsRerun() throws Exception {
        start(true, tx -> ended.get());
        receiver.close(Duration.ZERO);
        await("", "/retrying/0");
        awaitEndOfClaim();
        receiver.reopen();
        NODE.advance(Duration.ofMinutes(15));
        assertEquals("job_succeeded", outcome().path("reason").asText());
        assertEquals("1", count("cleared"));
    }

    @Test
    void aJobThatIgnoresAShutdownIsAnOpenFailureAndNeverCommits() throws Exception {
        CompletableFuture<Void> gate = new CompletableFuture<>();
        start(false, tx -> gate.join());
        receiver.close(Duration.ZERO);
        assertTrue(outcome().path("open").asBoolean());
        assertFalse(outcome().path("in_doubt").asBoolean());
        gate.complete(null);
        awaitEndOfClaim();
        assertEquals("0", count("cleared"));
    }

    @Test
    void aSwallowedRollbackIsNotMarkedAsDone() throws Exception {
        start(false, tx -> assertThrows(SQLException.class,
                () -> Dialect.execute(tx, "INSERT OR ROLLBACK INTO cleared VALUES (1)")));
        assertEquals("job_failed", outcome().path("reason").asText());
        assertEquals("0", count("xcron_runs WHERE holder = 'done'"));
    }

    @Test
    void aHugeErrorIsReportedWithItsCauseTraceAndInstance() throws Exception {
        start(false, tx -> {
            throw new IllegalStateException("订".repeat(20_000), new IOException("no file"));
        });
        String outcome = outcome().toString();
        assertTrue(outcome.contains("(caused by java.io.IOException: no file)"), outcome);
        assertTrue(outcome.contains("at xcron.TransactionalJobTest"), outcome);
        assertTrue(outcome.contains("(pid " + ProcessHandle.current().pid() + ")"), outcome);
    }
}

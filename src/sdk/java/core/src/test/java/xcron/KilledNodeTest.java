package xcron;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

@Timeout(300)
class KilledNodeTest {
    private static final int CALLERS = 32;
    private static final int CREATES_EACH = 20;

    private final ExecutorService callers = Executors.newCachedThreadPool();
    @TempDir
    private Path folder;
    private Process node;

    private void startNode(String address) throws IOException {
        ProcessBuilder command = new ProcessBuilder(System.getenv().getOrDefault("XCRON_BIN", "xcron"),
                "serve", "--listen", address, "--data", folder.resolve("data").toString(), "--until-stdin-ends");
        command.environment().keySet().removeIf(name -> name.startsWith("XCRON_"));
        node = command.redirectErrorStream(true).redirectOutput(ProcessBuilder.Redirect.DISCARD).start();
    }

    @AfterEach
    void stop() throws InterruptedException {
        callers.shutdownNow();
        node.destroyForcibly().waitFor();
    }

    @Test
    void noSharedCreateIsLostOrRepeated() throws Exception {
        String address;
        try (ServerSocket free = new ServerSocket(0, 0, InetAddress.ofLiteral("127.0.0.1"))) {
            address = "127.0.0.1:" + free.getLocalPort();
        }
        startNode(address);
        Xcron client = new Xcron("http://" + address).withLimits(Duration.ofMinutes(1), 100);
        client.request("GET", "/v1/tasks", null);
        Definition task = Definition.after(Duration.ofHours(1)).to("http://" + address);

        AtomicInteger acknowledged = new AtomicInteger();
        List<Future<?>> calls = new ArrayList<>();
        for (int caller = 0; caller < CALLERS; caller++) {
            String prefix = caller + "-";
            calls.add(callers.submit(() -> {
                for (int number = 0; number < CREATES_EACH; number++) {
                    client.create(prefix + number, task);
                    if (acknowledged.incrementAndGet() == CALLERS * CREATES_EACH / 2) {
                        node.destroyForcibly();
                    }
                }
            }));
        }
        node.waitFor();
        startNode(address);
        for (Future<?> call : calls) {
            call.get();
        }

        JsonNode tasks = client.request("GET", "/v1/tasks?page_size=1000", null).path("tasks");
        List<Integer> revisions = tasks.valueStream().map(stored -> stored.path("revision").asInt()).toList();
        assertEquals(Collections.nCopies(CALLERS * CREATES_EACH, 1), revisions);
    }
}

package xcron;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.nio.charset.StandardCharsets;
import java.security.GeneralSecurityException;
import java.time.Instant;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.stream.IntStream;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(120)
class BatchTest {
    /** The key "key". */
    private static final String SECRET = "whsec_a2V5";
    private static final String ALL_DONE = "{\"failed\":[]}";
    private static final Xcron CLIENT = new Xcron("http://one.invalid");

    private final Receiver receiver = new Receiver(SECRET, CLIENT, new MemoryStore());

    /** Sends a signed batch, and returns the response's body. Run N has the id prefix + N, and is due at second N. */
    private static String send(Receiver receiver, String prefix, int count, Handler handler)
            throws GeneralSecurityException {
        byte[] body = Json.bytes(IntStream.range(0, count).mapToObj(number -> Map.of("id", prefix + number,
                "task", "task", "due", Instant.ofEpochSecond(number), "generation", 1)).toList());
        String timestamp = String.valueOf(Instant.now().getEpochSecond());

        Mac mac = Mac.getInstance("HmacSHA256");
        mac.init(new SecretKeySpec("key".getBytes(StandardCharsets.UTF_8), "HmacSHA256"));
        mac.update(("batch." + timestamp + ".").getBytes(StandardCharsets.UTF_8));
        Map<String, String> headers = Map.of("webhook-id", "batch", "webhook-timestamp", timestamp,
                "webhook-signature", "v1," + Base64.getEncoder().encodeToString(mac.doFinal(body)),
                "xcron-namespace", "shop", "xcron-batch", String.valueOf(count));
        return receiver.handle(handler, headers, body).body();
    }

    /** Sends 300 runs whose handlers block until {@code together} have started, and counts their threads. */
    private static int threadsOfBatch(Receiver receiver, String prefix, int together) throws GeneralSecurityException {
        CountDownLatch started = new CountDownLatch(together);
        Set<Thread> threads = ConcurrentHashMap.newKeySet();

        assertEquals(ALL_DONE, send(receiver, prefix, 300, _ -> {
            threads.add(Thread.currentThread());
            started.countDown();
            started.await();
        }));
        return threads.size();
    }

    @Test
    void eachBatchInTurnGetsAllSharedThreads() throws Exception {
        assertEquals(257, threadsOfBatch(receiver, "first", 257));
        assertEquals(257, threadsOfBatch(receiver, "second", 257));
    }

    @Test
    void batchConcurrencyLimitsABatch() throws Exception {
        assertEquals(3, threadsOfBatch(new Receiver(SECRET, CLIENT, new MemoryStore(), 3), "run", 3));
    }

    @Test
    void onlyTheFailedRunsAreListed() throws Exception {
        assertEquals("{\"failed\":[\"run1\"]}", send(receiver, "run", 3, run -> {
            if (run.id().equals("run1")) {
                throw new IllegalStateException("expected by the test");
            }
        }));
    }

    @Test
    void eachRunHasItsOwnDueTime() throws Exception {
        assertEquals(ALL_DONE, send(receiver, "", 3, run -> assertEquals(run.id(), "" + run.due().getEpochSecond())));
    }

    @Test
    void workersInheritTheThreadLocalsOfTheirOwnRequest() throws Exception {
        InheritableThreadLocal<String> shard = new InheritableThreadLocal<>();
        List<String> seen = new CopyOnWriteArrayList<>();

        for (String name : List.of("eu", "us")) {
            shard.set(name);
            send(receiver, name, 2, _ -> seen.add(shard.get()));
        }
        assertEquals(List.of("eu", "eu", "us", "us"), seen);
    }

    @Test
    void anInterruptDoesNotReachTheNextRun() throws Exception {
        assertEquals(ALL_DONE, send(new Receiver(SECRET, CLIENT, new MemoryStore(), 1), "run", 2, _ -> {
            assertFalse(Thread.currentThread().isInterrupted());
            Thread.currentThread().interrupt();
        }));
    }
}

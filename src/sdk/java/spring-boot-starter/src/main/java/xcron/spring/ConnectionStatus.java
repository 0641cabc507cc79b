package xcron.spring;

import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Supplier;
import xcron.Xcron;

/** Whether xcron responds and accepts the token. The check runs in the background, so that no probe waits for it. */
final class ConnectionStatus {
    private static final Duration TIMEOUT = Duration.ofSeconds(3);
    private static final Duration MAX_AGE = Duration.ofSeconds(10);

    private final Supplier<Xcron> client;
    private final AtomicBoolean isChecking = new AtomicBoolean();
    private volatile Map<String, String> details = Map.of("connection", "unchecked");
    private volatile Instant nextCheck = Instant.MIN;

    ConnectionStatus(Supplier<Xcron> client) {
        this.client = client;
    }

    /** Returns the latest result at once, and starts another check if that result is old. */
    Map<String, String> details() {
        if (Instant.now().isAfter(nextCheck) && !isChecking.getAndSet(true)) {
            Thread thread = new Thread(this::check, "xcron-health");
            thread.setDaemon(true);
            thread.start();
        }
        return details;
    }

    private void check() {
        try {
            client.get().withLimits(TIMEOUT, 0).request("GET", "/v1/clock", null);
            details = Map.of("connection", "ok", "checkedAt", Instant.now().toString());
        } catch (RuntimeException e) {
            details = Map.of("connection", "failed", "checkedAt", Instant.now().toString(), "error", e.toString());
        } finally {
            nextCheck = Instant.now().plus(MAX_AGE);
            isChecking.set(false);
        }
    }
}

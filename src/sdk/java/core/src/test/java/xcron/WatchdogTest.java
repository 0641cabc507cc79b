package xcron;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.time.Duration;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(120)
class WatchdogTest {
    static final Duration NEVER = Duration.ofHours(1);
    static final Duration SOON = Duration.ofMillis(1);

    final Semaphore freedSlots = new Semaphore(0);
    final Semaphore aborts = new Semaphore(0);
    final Connection tx = (Connection) Proxy.newProxyInstance(getClass().getClassLoader(),
            new Class<?>[] {Connection.class}, (self, method, arguments) -> {
                if (method.getName().equals("abort")) {
                    aborts.release();
                }
                return false;
            });

    @Test
    void aSilentStepFreesItsSlotOnceAndCannotGoOn() throws Exception {
        try (Watchdog watchdog = new Watchdog(new Watchdog.Limits(SOON, NEVER, NEVER), freedSlots::release)) {
            freedSlots.acquire();

            assertThrows(XcronException.class, watchdog::beginStep);
        }
        assertEquals(0, freedSlots.availablePermits());
    }

    @Test
    void aHandlerKeepsItsSlotWhileItsTransactionLives() throws Exception {
        Semaphore tests = new Semaphore(0);

        try (Watchdog watchdog = new Watchdog(new Watchdog.Limits(NEVER, SOON, SOON), freedSlots::release)) {
            watchdog.beginHandler(tx, () -> {
                tests.release();
                return false;
            });
            tests.acquire(3);

            assertEquals(0, freedSlots.availablePermits());
        }
    }

    @Test
    void aHandlerWhoseTransactionIsGoneLosesItsSlotAndItsConnection() throws Exception {
        try (Watchdog watchdog = new Watchdog(new Watchdog.Limits(NEVER, SOON, SOON), freedSlots::release)) {
            watchdog.beginHandler(tx, () -> true);
            freedSlots.acquire();
            aborts.acquire();

            assertTrue(assertThrows(XcronException.class, watchdog::beginStep).getMessage().contains("is gone"));
        }
    }
}

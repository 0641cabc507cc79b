package xcron;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class AdmissionTest {
    /** Returns an admission whose two slots are taken by releases. */
    static Admission full(Duration wait) {
        Admission admission = new Admission(() -> 2, wait);
        assertTrue(admission.acquire("release"));
        assertTrue(admission.acquire("release"));
        return admission;
    }

    static Future<Boolean> waiting(Admission admission, String handler) throws InterruptedException {
        FutureTask<Boolean> result = new FutureTask<>(() -> admission.acquire(handler));
        Thread thread = Background.daemon(result);
        thread.start();
        while (thread.getState() != Thread.State.TIMED_WAITING) {
            Thread.sleep(1);
        }
        return result;
    }

    @Test
    void oneSlotIsReservedForAnotherHandler() {
        Admission admission = full(Duration.ZERO);

        assertFalse(admission.acquire("release"));
        assertTrue(admission.acquire("price"));
        assertFalse(admission.acquire("remind"));
    }

    @Test
    void aRefusedCallbackTakesNoLaterSlot() {
        Admission admission = full(Duration.ZERO);
        assertFalse(admission.acquire("release"));

        admission.release("release");

        assertTrue(admission.acquire("release"));
    }

    @Test
    void aFreeSlotGoesToTheHandlerWithTheFewestCalls() throws Exception {
        Admission admission = full(Duration.ofHours(1));
        admission.acquire("price");
        Future<Boolean> release = waiting(admission, "release");
        Future<Boolean> remind = waiting(admission, "remind");

        admission.release("release");

        assertTrue(remind.get());
        assertFalse(release.isDone());
    }

    @Test
    void noMoreCallbacksWaitThanTheLimit() throws Exception {
        Admission admission = full(Duration.ofHours(1));
        waiting(admission, "release");
        waiting(admission, "release");

        assertFalse(admission.acquire("release"));
    }
}

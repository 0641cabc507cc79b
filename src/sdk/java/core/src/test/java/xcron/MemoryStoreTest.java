package xcron;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.Map;
import org.junit.jupiter.api.Test;
import xcron.RunStore.Claim;

class MemoryStoreTest {
    private final MemoryStore store = new MemoryStore();

    private static Run run(String id, int generation) {
        Map<String, String> headers = Map.of("webhook-id", id, "xcron-namespace", "shop", "xcron-task-id", "task",
                "xcron-due", "2100-01-01T00:00:00Z", "xcron-generation", String.valueOf(generation));
        return Run.read(headers::get, new byte[0]).getFirst();
    }

    @Test
    void onlyASuccessIsRemembered() {
        Run run = run("a", 1);
        assertEquals(Claim.NEW, store.claim(run));
        assertEquals(Claim.RUNNING, store.claim(run));

        store.finish(run, false);
        assertEquals(Claim.NEW, store.claim(run));

        store.finish(run, true);
        assertEquals(Claim.DONE, store.claim(run));
    }

    @Test
    void anOlderGenerationIsStale() {
        store.claim(run("newer", 2));
        assertEquals(Claim.STALE, store.claim(run("older", 1)));
    }

    @Test
    void theLatestRunsAreKeptAndMuchOlderOnesDropped() {
        for (int number = 0; number < 200_000; number++) {
            store.finish(run("run" + number, 1), true);
        }
        assertEquals(Claim.DONE, store.claim(run("run100000", 1)));
        assertEquals(Claim.NEW, store.claim(run("run0", 1)));
    }
}

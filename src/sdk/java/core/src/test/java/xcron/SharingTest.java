package xcron;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.concurrent.CompletableFuture;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import xcron.junit.TestNode;

class SharingTest {
    @RegisterExtension
    final TestNode node = new TestNode("2027-01-01T00:00:00Z");

    @Test
    void eachThreadGetsItsOwnResult() {
        Xcron xcron = node.client().withSharedRequests();
        IntStream.range(0, 64).mapToObj(number -> CompletableFuture.runAsync(() -> {
            String id = "o" + number;
            assertThrows(XcronException.Rejected.class, () -> xcron.delete("none" + number));
            assertEquals(id, xcron.create(id, SchedulesTest.daily(1).with("/period", null)).id());
            assertEquals(new Deleted("no"), xcron.delete(id));
        }, work -> new Thread(work).start())).toList().forEach(CompletableFuture::join);
        assertFalse(xcron.request("GET", "/metrics", null).asText().contains("\"postTask\""));
    }

    @Test
    void aDeleteThatFoundNoTaskIsNotSentAgain() {
        Xcron single = node.client();
        assertThrows(XcronException.Rejected.class, () -> single.withSharedRequests().delete("none"));
        assertFalse(single.request("GET", "/metrics", null).asText().contains("\"dropTask\""));
        assertThrows(XcronException.Rejected.class, () -> single.delete("none"));
        assertTrue(single.request("GET", "/metrics", null).asText().contains("\"dropTask\""));
    }
}

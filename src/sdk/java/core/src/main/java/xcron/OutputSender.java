package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;

/** Sends the live output of one long job, and decides how long to pause between updates. */
final class OutputSender {
    /** The wait before the first update. A shorter job sends its output only in its final report. */
    static final Duration FIRST_PAUSE = Duration.ofSeconds(1);

    private static final Duration PAUSE = Duration.ofSeconds(3);
    /** The wait after a 4xx response, which an immediate repeat would get again. */
    private static final Duration REFUSED_PAUSE = Duration.ofMinutes(1);
    private static final Duration TIMEOUT = Duration.ofSeconds(3);
    /** Unchanged output is sent again after this many pauses, because a failover loses the copy in a node's memory. */
    private static final int RESEND_PAUSES = 3;

    private final Sender sender;
    private JsonNode sent;
    private int pausesSinceSent;

    OutputSender(Sender reports) {
        // Live output fails over separately, so that its failures do not move the heartbeats to another node.
        AtomicInteger current = new AtomicInteger(reports.current().get());
        sender = new Sender(reports.http(), reports.nodes(), current, "", TIMEOUT, 0);
    }

    /** Sends the update to one node, unless it was sent recently. Returns the pause before the next call. */
    Duration sendIfDue(String reportPath, JsonNode update) {
        pausesSinceSent++;
        if (update.equals(sent) && pausesSinceSent < RESEND_PAUSES) {
            return PAUSE;
        }

        Sender.Attempt attempt = sender.postOnce(reportPath + "/output", update, Map.of());
        if (attempt.failure() == null) {
            sent = update;
            pausesSinceSent = 0;
            return PAUSE;
        }

        Background.LOG.log(Level.DEBUG, "live output was not sent: " + attempt.failure().error().getMessage());
        sender.current().set((attempt.node() + 1) % sender.nodes().size());
        return isRefusal(attempt.failure()) ? REFUSED_PAUSE : PAUSE;
    }

    private static boolean isRefusal(Sender.Failure failure) {
        if (failure.error() instanceof XcronException.Rejected rejected) {
            return rejected.problem().status() < 500;
        }
        return !failure.isNodeFault();
    }
}

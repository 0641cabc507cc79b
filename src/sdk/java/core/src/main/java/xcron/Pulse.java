package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;

/** What a long job's handler shares with its heartbeats. */
final class Pulse {
    static final int MESSAGE_BYTES_MAX = 1 << 10;

    private volatile ObjectNode heartbeat = Json.object().put("status", "running");
    private volatile long fence;
    private volatile boolean isCancelled;
    private volatile boolean sawCancel;
    private boolean isCommitting;

    ObjectNode heartbeat() {
        return heartbeat;
    }

    void setProgress(double fraction, String message) {
        // A node would refuse the whole heartbeat for a value out of range, such as that of 0 / 0.
        heartbeat = heartbeat.deepCopy().put("progress", fraction > 0 ? Math.min(fraction, 1) : 0)
                .put("message", message == null ? null : Texts.clip(message, MESSAGE_BYTES_MAX));
    }

    /** Takes a node's response to a claim or a heartbeat. */
    void hear(JsonNode response) {
        if (response.path("cancel").asBoolean()) {
            cancel();
        } else {
            fence = response.path("fence").asLong(fence);
        }
    }

    long fence() {
        return fence;
    }

    void cancel() {
        isCancelled = true;
    }

    boolean isCancelled() {
        return isCancelled;
    }

    /** The handler asks whether it is cancelled. */
    boolean look() {
        if (isCancelled) {
            sawCancel = true;
        }
        return sawCancel;
    }

    /** Returns whether the job's transaction may commit. If so, {@link #forbidCommit} fails from now on. */
    synchronized boolean beginCommit() {
        isCommitting = !sawCancel;
        return isCommitting;
    }

    /** Makes {@link #beginCommit} fail for a cancelled job. Returns false if it is too late for that. */
    synchronized boolean forbidCommit() {
        return !isCommitting && look();
    }

    boolean sawCancel() {
        return sawCancel;
    }
}

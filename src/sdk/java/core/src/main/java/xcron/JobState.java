package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;

/** The progress, cancellation state and fencing token that a job's handler shares with its heartbeat thread. */
final class JobState {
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
        // Sanitize the fraction: a node rejects the whole heartbeat if it is out of range, or NaN as from 0 / 0.
        heartbeat = heartbeat.deepCopy().put("progress", fraction > 0 ? Math.min(fraction, 1) : 0)
                .put("message", message == null ? null : Texts.clip(message, MESSAGE_BYTES_MAX));
    }

    /** Applies the cancellation or the fencing token in a node's response to a claim or a heartbeat. */
    void applyResponse(JsonNode response) {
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

    /**
     * Returns whether the job is cancelled. If so, records that the handler knows, so that an early return cannot count
     * as success.
     */
    boolean observeCancel() {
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
        return !isCommitting && observeCancel();
    }

    boolean sawCancel() {
        return sawCancel;
    }
}

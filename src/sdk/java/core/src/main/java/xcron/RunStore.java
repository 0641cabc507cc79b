package xcron;

/**
 * Records which runs are in progress or done, so that a receiver can drop duplicates. A persistent store must let the
 * claims of a dead process expire.
 */
public interface RunStore {
    /**
     * The result of claiming a run. DONE: the run has already succeeded. RUNNING: another caller holds it. STALE: its
     * task has been seen with a higher generation (fencing token), so the callback comes from a node that no longer
     * runs the task. NEW: the caller now holds the run.
     */
    enum Claim { DONE, RUNNING, STALE, NEW }

    Claim claim(Run run) throws Exception;

    /** Releases the claim. If the run did not succeed, a later claim must return NEW again. */
    void finish(Run run, boolean succeeded) throws Exception;
}

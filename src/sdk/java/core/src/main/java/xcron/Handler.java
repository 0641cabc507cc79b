package xcron;

/** Does the work of a run. Returning normally means success, and throwing means failure. */
@FunctionalInterface
public interface Handler {
    void handle(Run run) throws Exception;

    /**
     * Whether the handler ignores duplicate callbacks by itself, so that the receiver can skip its {@link RunStore}.
     */
    default boolean deduplicates() {
        return false;
    }

    /**
     * Whether all the handler's work is in one transaction that ends with {@link SqlStore#markDone}. A shutdown can
     * then roll a long job back, so xcron knows that none of the job's work was done.
     */
    default boolean isTransactional() {
        return false;
    }
}

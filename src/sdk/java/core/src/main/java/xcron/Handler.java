package xcron;

/** The run has succeeded when this returns, and has failed if it throws. */
@FunctionalInterface
public interface Handler {
    void handle(Run run) throws Exception;

    /** Whether it drops repeats by itself, so that a receiver need not ask its store. */
    default boolean deduplicates() {
        return false;
    }

    /**
     * Whether all the handler's work is in one transaction that ends with {@link SqlStore#markDone}. A shutdown can
     * then roll a long job back, so its outcome is not in doubt.
     */
    default boolean isTransactional() {
        return false;
    }
}

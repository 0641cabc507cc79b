package xcron;

/** A call has failed. Unless it is an {@link UnknownOutcome}, a write had no effect. */
@SuppressWarnings("serial")
public class XcronException extends RuntimeException {
    XcronException(String message, Throwable cause) {
        super(message, cause);
    }

    /** Whether a repeat would fail in the same way. */
    boolean isFinal() {
        return this instanceof Rejected rejected && rejected.problem.isFinal();
    }

    /** A timer cannot be handled now. The receiver asks xcron to try again, and logs no error. */
    static final class Busy extends XcronException {
        final int status;

        Busy(int status, String message, Throwable cause) {
            super(message, cause);
            this.status = status;
        }
    }

    /** A node has refused the request. */
    public static final class Rejected extends XcronException {
        private final transient Problem problem;

        Rejected(Problem problem) {
            super(problem.code() + ": " + problem.detail(), null);
            this.problem = problem;
        }

        public Problem problem() {
            return problem;
        }
    }

    /** A write may have been applied, or may still be. A create, put or delete of a task is safe to repeat. */
    public static final class UnknownOutcome extends XcronException {
        UnknownOutcome(XcronException cause) {
            super("the write may have been applied: " + cause.getMessage(), cause);
        }
    }
}

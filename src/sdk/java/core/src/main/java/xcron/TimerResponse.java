package xcron;

import java.util.function.BiConsumer;

/**
 * What {@link Timers} adds to the response to a callback. It travels with the {@link Run}, so that it also reaches the
 * receiver when the application has wrapped the timers in a handler of its own.
 */
final class TimerResponse {
    static final String DONE = "done";

    private final BiConsumer<String, String> setHeader;
    private String detail = DONE;

    TimerResponse(BiConsumer<String, String> setHeader) {
        this.setHeader = setHeader;
    }

    void setHeader(String name, String value) {
        setHeader.accept(name, value);
    }

    /** Asks xcron to store the response, so that the run's page shows that no handler ran. */
    void markNoRow() {
        setHeader("xcron-capture", "true");
        detail = "nothing to do: the timer was cancelled, replaced or rolled back, or has run already";
    }

    /** The text of a successful response. */
    String detail() {
        return detail;
    }

    /** Returns the error for a callback that got no slot. */
    XcronException.Busy busy() {
        setHeader("xcron-busy", "true");
        return new XcronException.Busy(429, "this process has no free slot for a timer", null);
    }
}

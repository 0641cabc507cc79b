package xcron;

import java.io.PrintWriter;
import java.io.StringWriter;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;

/** Describes exceptions within the size limits of a job's report. */
final class Errors {
    /** The maximum number of causes to follow, because a chain of causes can be circular. */
    private static final int CAUSES_MAX = 32;
    private static final int SUMMARY_PART_BYTES = 500;
    private static final int TRACE_PART_BYTES = 4_000;

    private Errors() { }

    /** Returns the error and its causes, outermost first. */
    static List<Throwable> causes(Throwable error) {
        return Stream.iterate(error, Objects::nonNull, Throwable::getCause).limit(CAUSES_MAX).toList();
    }

    /** Names the error and its root cause. */
    static String summary(Throwable error) {
        List<Throwable> causes = causes(error);
        return causes.size() == 1 ? error.toString() : Texts.clip(error.toString(), SUMMARY_PART_BYTES)
                + " (caused by " + Texts.clip(causes.get(causes.size() - 1).toString(), SUMMARY_PART_BYTES) + ")";
    }

    /**
     * Returns the stack trace. A long trace loses its middle, because the error is at the start and the root cause at
     * the end.
     */
    static String trace(Throwable error) {
        StringWriter text = new StringWriter();
        error.printStackTrace(new PrintWriter(text));
        byte[] bytes = text.toString().getBytes(StandardCharsets.UTF_8);
        return bytes.length <= 2 * TRACE_PART_BYTES ? new String(bytes, StandardCharsets.UTF_8)
                : new String(bytes, 0, TRACE_PART_BYTES, StandardCharsets.UTF_8) + "\n...\n"
                        + new String(bytes, bytes.length - TRACE_PART_BYTES, TRACE_PART_BYTES, StandardCharsets.UTF_8);
    }
}

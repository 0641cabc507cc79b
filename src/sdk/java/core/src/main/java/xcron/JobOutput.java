package xcron;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.nio.charset.StandardCharsets;

/** The end of what a long job has written with {@link Run#log}. */
final class JobOutput {
    private static final int BYTES_MAX = 16 << 10;
    private static final String CUT_MARK = "[earlier output omitted]\n";

    private final StringBuilder text = new StringBuilder();
    private final Runnable onFirstLine;
    private long lines;

    JobOutput(Runnable onFirstLine) {
        this.onFirstLine = onFirstLine;
    }

    synchronized void append(String added) {
        boolean isFirst = lines == 0;
        String line = added.endsWith("\n") ? added : added + "\n";
        lines += line.chars().filter(character -> character == '\n').count();

        // A character takes at least one byte. Keep one too many, from which `tail` sees that the start is missing.
        int kept = BYTES_MAX + 1;
        text.append(line, Math.max(line.length() - kept, 0), line.length());
        if (text.length() > 2 * kept) {
            text.delete(0, text.length() - kept);
        }

        if (isFirst) {
            onFirstLine.run();
        }
    }

    /** Returns the fields {@code output} and {@code lines} for an update of the live output. */
    synchronized ObjectNode update() {
        return Json.object().put("output", tail(text.toString())).put("lines", lines);
    }

    /** Returns a final report with the logged lines before its own output, so that the lines are cut first. */
    synchronized ObjectNode addedTo(ObjectNode report) {
        if (text.isEmpty()) {
            return report;
        }
        return report.deepCopy().put("output", tail(text + report.path("output").asText()));
    }

    /** Returns as much of the end of the text as a node accepts, with a mark if the start was cut. */
    private static String tail(String whole) {
        byte[] bytes = whole.getBytes(StandardCharsets.UTF_8);
        if (bytes.length <= BYTES_MAX) {
            return whole;
        }

        int start = findCut(bytes, bytes.length - BYTES_MAX + CUT_MARK.length());
        return CUT_MARK + new String(bytes, start, bytes.length - start, StandardCharsets.UTF_8);
    }

    /** Finds the next start of a line, because a node cannot redact half a secret, or else that of a character. */
    private static int findCut(byte[] bytes, int earliest) {
        for (int start = earliest; start < bytes.length; start++) {
            if (bytes[start - 1] == '\n') {
                return start;
            }
        }

        int start = earliest;
        while ((bytes[start] & 0xc0) == 0x80) {
            start++;
        }
        return start;
    }
}

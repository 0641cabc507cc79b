package xcron;

import java.util.List;

/**
 * The result of creating or replacing a task.
 *
 * @param finished "succeeded", "failed" or "skipped" if the same task already exists and has finished, so that it does
 *     not run again; otherwise null
 */
public record Written(String id, long revision, List<String> notes, String finished) {
    public Written {
        notes = notes == null ? List.of() : List.copyOf(notes);
    }
}

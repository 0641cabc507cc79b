package xcron;

import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;

/**
 * Detects duplicate callbacks within one process. Remembers the latest 100,000 successful runs, and the highest
 * generation (fencing token) of as many tasks, until the process ends.
 */
public final class MemoryStore implements RunStore {
    private static final int CAPACITY = 100_000;

    private final Set<String> running = new HashSet<>();
    private final Map<String, Long> done = new LinkedHashMap<>();
    private final Map<String, Long> generations = new LinkedHashMap<>();

    @Override
    public synchronized Claim claim(Run run) {
        String task = run.namespace() + "/" + run.task();
        if (done.containsKey(run.id())) {
            return Claim.DONE;
        }
        if (run.generation() < generations.getOrDefault(task, 0L)) {
            return Claim.STALE;
        }
        if (!running.add(run.id())) {
            return Claim.RUNNING;
        }
        // Record the generation (the fencing token) only for new runs. Its header is not signed, so a replay of a known
        // run could otherwise raise it, and the task's real callbacks would be refused as stale.
        remember(generations, task, run.generation());
        return Claim.NEW;
    }

    @Override
    public synchronized void finish(Run run, boolean succeeded) {
        running.remove(run.id());
        if (succeeded) {
            remember(done, run.id(), 0);
        }
    }

    private static void remember(Map<String, Long> entries, String key, long value) {
        entries.remove(key);
        entries.put(key, value);
        if (entries.size() > CAPACITY) {
            entries.remove(entries.keySet().iterator().next());
        }
    }
}

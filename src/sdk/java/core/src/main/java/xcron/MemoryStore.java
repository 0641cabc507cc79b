package xcron;

import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Detects duplicate callbacks within one process. Remembers at least the latest 100,000 successful runs, and the
 * highest generation (fencing token) of as many tasks, until the process ends.
 *
 * <p>The store has no common lock, because all of a server's threads would queue behind a holder that lost its CPU.
 */
public final class MemoryStore implements RunStore {
    private static final int CAPACITY = 100_000;

    private final Set<String> running = ConcurrentHashMap.newKeySet();
    private final RecentMaxima done = new RecentMaxima();
    private final RecentMaxima generations = new RecentMaxima();

    @Override
    public Claim claim(Run run) {
        String task = run.namespace() + "/" + run.task();
        if (isDone(run)) {
            return Claim.DONE;
        }
        if (run.generation() < generations.get(task)) {
            return Claim.STALE;
        }
        if (!running.add(run.id())) {
            return Claim.RUNNING;
        }
        // Another thread may have finished the run since the first check.
        if (isDone(run)) {
            running.remove(run.id());
            return Claim.DONE;
        }

        // Record the generation (the fencing token) only for new runs. Its header is not signed, so a replay of a known
        // run could otherwise raise it, and the task's real callbacks would be refused as stale.
        generations.raise(task, run.generation());
        return Claim.NEW;
    }

    @Override
    public void finish(Run run, boolean succeeded) {
        // A success is recorded before the claim ends, so that no other claim can come between the two.
        if (succeeded) {
            done.raise(run.id(), 1);
        }
        running.remove(run.id());
    }

    private boolean isDone(Run run) {
        return done.get(run.id()) > 0;
    }

    /** The highest number for each of the latest CAPACITY keys or more. It keeps about twice as many at most. */
    private static final class RecentMaxima {
        private record Maps(Map<String, Long> newer, Map<String, Long> older) { }

        private volatile Maps maps = new Maps(new ConcurrentHashMap<>(), Map.of());

        /** Returns 0 for an unknown key. */
        long get(String key) {
            Maps current = maps;
            return Math.max(current.newer.getOrDefault(key, 0L), current.older.getOrDefault(key, 0L));
        }

        void raise(String key, long value) {
            Maps current = maps;
            current.newer.merge(key, value, Math::max);
            if (current.newer.size() >= CAPACITY) {
                dropOlder(current);
            }
        }

        private synchronized void dropOlder(Maps full) {
            if (maps == full) {
                maps = new Maps(new ConcurrentHashMap<>(), full.newer);
            }
        }
    }
}

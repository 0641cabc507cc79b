package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.SerializationFeature;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/**
 * Keeps the tasks that an application declares in its code up to date in xcron, even while old and new instances run
 * side by side. No task is ever deleted.
 *
 * <p>A task's label {@code declared} lists the digests of its last definitions, newest first. In each round, an
 * instance looks for its own digest there:
 * <ul>
 * <li>Absent: the code is new, so the instance stores its definition at once.
 * <li>First: the stored definition is its own. The instance removes any challenge, to show that this code still runs.
 * <li>Later: either a deploy is replacing this instance, or a deploy was rolled back. To find out, the instance adds a
 * challenge to the label. If nobody removes the challenge, the instance stores its definition again.
 * </ul>
 * For example, a deploy changes the label from "a" to "b.a". After the rollback it becomes "b.a.?", and then "a.b".
 */
public final class Schedules implements AutoCloseable {
    /**
     * How many digests of earlier and current definitions fit into a task's {@code declared} label, leaving room for
     * the {@code CHALLENGE} suffix.
     */
    private static final int HISTORY_MAX = 6;
    private static final String CHALLENGE = ".?";
    private static final Duration ROUND = Duration.ofSeconds(10);
    /**
     * How many rounds (10-second checks) this instance waits before it restores its own definition of a task. During
     * the wait, the task's label has a challenge: a suffix that an instance with the stored definition removes, to show
     * that it is still running.
     */
    private static final int CHALLENGE_ROUNDS = 3;
    /**
     * How many rounds (10-second checks) a task must stay unchanged before this instance adds another challenge: a
     * label suffix that tests whether an instance with the stored definition is still running. The pause keeps a long
     * deploy from causing many writes.
     */
    private static final int QUIET_ROUNDS = 6;

    /** A task's revision, and the number of rounds (10-second checks) for which this instance has seen it unchanged. */
    private record Observation(long revision, int rounds) { }

    private final Xcron client;
    private final String owner;
    private final Map<String, Definition> tasks;
    private final Map<String, Observation> observations = new ConcurrentHashMap<>();
    private final Set<String> ended = ConcurrentHashMap.newKeySet();
    private final ExecutorService upkeep;

    /**
     * Declares the tasks, and checks them again every 10 seconds. Throws if xcron rejects a task. If xcron is
     * unreachable or loses a task, a later check stores the task.
     */
    public Schedules(Xcron client, String owner, Map<String, Definition> tasks) {
        this.client = client.withLimits(Duration.ofSeconds(5), 1);
        this.owner = owner;
        this.tasks = new TreeMap<>(tasks);
        try {
            declareAll();
        } catch (XcronException e) {
            Background.LOG.log(Level.WARNING, "schedules are declared once xcron responds: " + e.getMessage());
        }
        upkeep = Background.repeat("declaring schedules", ROUND, this::declareAll);
    }

    /** Runs one round: compares each declared task with the stored one, and updates it if needed. */
    Void declareAll() {
        try {
            declareInAnyOrder();
            return null;
        } catch (XcronException e) {
            // Forget how long each task has been unchanged. During an outage, other instances cannot show that they are
            // running by updating the task's label, so their silence must not count against them.
            observations.clear();
            throw e;
        }
    }

    /**
     * Declares all tasks. One may depend on another, so rejected tasks are retried for as long as a pass makes
     * progress.
     */
    private void declareInAnyOrder() {
        List<String> left = new ArrayList<>(tasks.keySet());
        List<String> reasons = new ArrayList<>();
        do {
            reasons.clear();
        } while (left.removeIf(id -> !refusal(id).map(reason -> reasons.add(id + ": " + reason)).orElse(false)));
        if (!left.isEmpty()) {
            throw new IllegalStateException("cannot declare the task " + String.join("; ", reasons));
        }
    }

    private Optional<String> refusal(String id) {
        JsonNode stored = Json.object();
        try {
            stored = client.get(id).orElseGet(Json::object);
            if (!stored.path("owner").asText(owner).equals(owner)) {
                return Optional.of("it belongs to " + stored.path("owner") + ". Choose another id, or set its owner");
            }
            declare(id, stored);
        } catch (XcronException.Rejected e) {
            if (!e.isFinal()) {
                throw e;
            }
            if (hasEnded(e.problem()) && !stored.hasNonNull("next_due_at")) {
                logSkip(id, e.getMessage());
                return Optional.empty();
            }
            // 412 is not a refusal: another instance wrote the task first, and the next round checks again.
            return Optional.of(e.getMessage()).filter(reason -> e.problem().status() != 412);
        }
        return Optional.empty();
    }

    /** Whether xcron rejected a task because it has no future run. That must not keep the application from starting. */
    private static boolean hasEnded(Problem problem) {
        return List.of("past", "finished").contains(problem.code())
                || problem.code().equals("bad_schedule") && problem.detail().contains("future run");
    }

    private void logSkip(String id, String reason) {
        if (ended.add(id)) {
            Background.LOG.log(Level.WARNING, "skipped the task " + id + ": " + reason);
        }
    }

    /** Whether the task has used up its runs or was stopped by its receiver, so that a write could repeat its work. */
    private static boolean hasHadItsRuns(JsonNode stored) {
        JsonNode schedule = stored.path("schedule");
        boolean wasStopped = stored.path("outcomes").findValuesAsText("reason").contains("gone");
        return !stored.hasNonNull("next_due_at") && (schedule.has("max_runs") || schedule.has("at") || wasStopped);
    }

    private void declare(String id, JsonNode stored) {
        String digest = Texts.sha256(canonical(tasks.get(id))).substring(0, 8);
        String label = stored.at("/labels/declared").asText();
        String digests = label.replace(CHALLENGE, "");
        boolean isChallenged = !label.equals(digests);
        List<String> history = List.of(digests.split("\\."));
        if (hasHadItsRuns(stored)) {
            if (history.indexOf(digest) != 0) {
                logSkip(id, "it has had its runs. To start it again, delete it, or give it a new id");
            }
            return;
        }

        boolean isFirstRound = !observations.containsKey(id);
        int rounds = observe(id, stored);
        if (history.indexOf(digest) == 0) {
            if (isChallenged) {
                relabel(id, stored, digests);
            }
        } else if (!history.contains(digest) || isChallenged && rounds >= CHALLENGE_ROUNDS) {
            replace(id, stored, label(Stream.concat(Stream.of(digest), history.stream())));
        } else if (!isChallenged && (isFirstRound || rounds >= QUIET_ROUNDS)) {
            Background.LOG.log(Level.INFO, "the task " + id + " has the definition of another deploy. This instance's "
                    + "definition returns once no instance of that deploy is running");
            relabel(id, stored, label(history.stream()) + CHALLENGE);
        }
    }

    /** Records the task's revision, and returns for how many rounds (10-second checks) it has been unchanged. */
    private int observe(String id, JsonNode task) {
        return observations.merge(id, new Observation(task.path("revision").asLong(), 0), (last, now) ->
                last.revision == now.revision ? new Observation(now.revision, last.rounds + 1) : now).rounds;
    }

    private static String label(Stream<String> digests) {
        return digests.filter(text -> !text.isEmpty()).distinct().limit(HISTORY_MAX).collect(Collectors.joining("."));
    }

    private static Map<String, String> ifUnchanged(JsonNode stored) {
        return stored.isEmpty()
                ? Map.of("if-none-match", "*") : Map.of("if-match", "\"" + stored.path("revision") + "\"");
    }

    private void relabel(String id, JsonNode stored, String label) {
        var patch = Map.of("labels", Map.of("declared", label));
        observe(id, client.call("PATCH", Xcron.path("tasks", id), patch, ifUnchanged(stored)).json());
    }

    private void replace(String id, JsonNode stored, String label) {
        Definition task = tasks.get(id).with("/owner", owner).with("/labels/declared", label);
        if (stored.has("period") && !task.fields().has("period")) {
            task = task.with("/period", null);
        }

        // The declaration is complete, so the node must not keep a field that it omits.
        Map<String, String> headers = new HashMap<>(ifUnchanged(stored));
        headers.put("xcron-known-fields", "*");

        String target = Xcron.path("tasks", id) + "?revive=true";
        JsonNode written = client.call("PUT", target, task.fields(), headers).json();
        Background.LOG.log(Level.INFO, "declared the task " + id);
        written.path("notes").forEach(note -> Background.LOG.log(Level.WARNING, id + ": " + note.asText()));
    }

    /** Serializes the task with sorted keys, so that every JVM computes the same digest. */
    private static String canonical(Definition task) {
        try {
            return Json.MAPPER.writer(SerializationFeature.ORDER_MAP_ENTRIES_BY_KEYS)
                    .writeValueAsString(Json.as(task.fields(), Object.class));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    @Override
    public void close() {
        upkeep.shutdown();
    }
}

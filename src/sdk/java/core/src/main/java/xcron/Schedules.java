package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.SerializationFeature;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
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
 * Keeps the tasks that an application declares in its code. Old and new instances may run side by side: it never
 * deletes a task, and never puts back a definition that was replaced.
 */
public final class Schedules implements AutoCloseable {
    /** How many digests fit into one label. */
    private static final int HISTORY_MAX = 7;

    private final Xcron client;
    private final String owner;
    private final Map<String, Definition> tasks;
    private final Set<String> superseded = ConcurrentHashMap.newKeySet();
    private final Set<String> ended = ConcurrentHashMap.newKeySet();
    private final ExecutorService upkeep;

    /** Fails if xcron rejects a task. If it does not respond, or loses a task, the next round puts it. */
    public Schedules(Xcron client, String owner, Map<String, Definition> tasks) {
        this.client = client.withLimits(Duration.ofSeconds(5), 1);
        this.owner = owner;
        this.tasks = new TreeMap<>(tasks);
        try {
            declareAll();
        } catch (XcronException e) {
            Background.LOG.log(Level.WARNING, "schedules are declared once xcron responds: " + e.getMessage());
        }
        upkeep = Background.repeat("declaring schedules", Duration.ofSeconds(30), this::declareAll);
    }

    /** A task may need another, so those that are rejected get a new turn for as long as any succeeds. */
    private Void declareAll() {
        List<String> left = new ArrayList<>(tasks.keySet());
        List<String> reasons = new ArrayList<>();
        do {
            reasons.clear();
        } while (left.removeIf(id -> !refusal(id).map(reason -> reasons.add(id + ": " + reason)).orElse(false)));
        if (!left.isEmpty()) {
            throw new IllegalStateException("cannot declare the task " + String.join("; ", reasons));
        }
        return null;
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
                if (ended.add(id)) {
                    Background.LOG.log(Level.WARNING, "skipped the task " + id + ": " + e.getMessage());
                }
                return Optional.empty();
            }
            // With 412, another instance was quicker, and the next round looks again.
            return Optional.of(e.getMessage()).filter(reason -> e.problem().status() != 412);
        }
        return Optional.empty();
    }

    /** A task whose last run has passed must not keep its application from starting. */
    private static boolean hasEnded(Problem problem) {
        return List.of("past", "finished").contains(problem.code())
                || problem.code().equals("bad_schedule") && problem.detail().contains("future run");
    }

    private void declare(String id, JsonNode stored) {
        String digest = Texts.sha256(canonical(tasks.get(id))).substring(0, 8);
        List<String> history = List.of(stored.at("/labels/declared").asText().split("\\."));
        if (history.indexOf(digest) > 0 && superseded.add(id)) {
            Background.LOG.log(Level.WARNING, "the task " + id + " keeps the definition that has replaced this "
                    + "instance's. To go back to this one, raise its `version`");
        }
        if (history.contains(digest)) {
            return;
        }
        String label = Stream.concat(Stream.of(digest), history.stream()).filter(text -> !text.isEmpty())
                .limit(HISTORY_MAX).collect(Collectors.joining("."));
        Definition task = tasks.get(id).with("/owner", owner).with("/labels/declared", label);
        if (stored.has("period") && !task.fields().has("period")) {
            task = task.with("/period", null);
        }
        Map<String, String> condition = stored.isEmpty()
                ? Map.of("if-none-match", "*") : Map.of("if-match", "\"" + stored.path("revision") + "\"");
        var written = client.call("PUT", Xcron.path("tasks", id) + "?revive=true", task.fields(), condition).json();
        Background.LOG.log(Level.INFO, "declared the task " + id);
        written.path("notes").forEach(note -> Background.LOG.log(Level.WARNING, id + ": " + note.asText()));
    }

    /** The order of a map's entries may differ from one JVM to the next. */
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

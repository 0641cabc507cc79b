package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.lang.System.Logger.Level;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * One execution of a long job: a run whose handler continues after the HTTP response. The job first claims its run,
 * which asks xcron for the sole right to execute it. If the claim wins, the handler runs while heartbeats are sent, and
 * then the final report is retried until a node accepts it.
 *
 * <p>For example, if two instances get the same callback, both send a claim, and only the winner calls its handler.
 */
final class Job {
    /**
     * The longest interval between heartbeats. Kept short, because only their responses tell a job of its cancellation.
     */
    private static final long INTERVAL_MS_MAX = 10_000;
    /**
     * The pause between reports; a node stores at most one heartbeat a second. Together with TIMEOUT, a failed report
     * is retried at least every 5 seconds.
     */
    private static final Duration TICK = Duration.ofSeconds(1);
    private static final Duration TIMEOUT = Duration.ofSeconds(4);
    /** The seconds without a report after which xcron counts the job as dead, unless its task sets another limit. */
    private static final Map<String, String> DECLARED_HEARTBEAT = Map.of("xcron-job-heartbeat", "60");
    /** How long a report is retried. A report URL expires a week after the job's timeout, which is at most a week. */
    private static final Duration REPEAT_MAX = Duration.ofDays(14);
    private static final String INSTANCE = "Instance: " + hostName() + " (pid " + ProcessHandle.current().pid() + ")";
    private static final String ROLLED_BACK = "the receiver shut down, and rolled the job's transaction back";

    /**
     * Completes when the claim (the request for the sole right to run the job) has ended: with true if a node
     * responded, whether or not the claim won, and with false if the request was refused or given up.
     */
    final CompletableFuture<Boolean> claimed = new CompletableFuture<>();
    final CompletableFuture<Void> ended = new CompletableFuture<>();
    final CompletableFuture<Void> reported = new CompletableFuture<>();

    private final CompletableFuture<Void> givenUp = new CompletableFuture<>();
    private final String claimant = Texts.randomId();
    private final JobOutput output = new JobOutput(() -> Background.daemon(this::sendOutput).start());
    private final Sender sender;
    private final Run run;
    private volatile String path;
    /** The thread that is inside a transactional handler, or null. Guarded by this job's monitor. */
    private Thread transactionThread;
    private volatile boolean isRolledBack;

    Job(Sender sender, Run run) {
        this.sender = sender;
        this.run = run;
        path = reportPath(run);
        run.setOutput(output);
    }

    /**
     * Extracts the path of the run's report URL. The callback's signature does not cover the URL, so its origin is
     * dropped, and characters that could select another route are rejected.
     */
    private static String reportPath(Run run) {
        Matcher url = Pattern.compile("/v1/reports/(\\w+)\\.[\\w.-]{1,2048}$").matcher(run.header("xcron-report-url"));
        if (!url.find() || !url.group(1).equals(run.id())) {
            throw new IllegalArgumentException("xcron-report-url is not a report URL of this run");
        }
        return url.group();
    }

    /**
     * Claims, runs and reports the job. {@code finish} is called with whether the job succeeded before the report is
     * sent, because the report may trigger a rerun at once.
     */
    void execute(Handler handler, Consumer<Boolean> finish) {
        LoggingContext context = LoggingContext.enter(run);
        try {
            Optional<JsonNode> claim = deliver(run.jobState().heartbeat());
            claim.ifPresent(run.jobState()::applyResponse);
            claimed.complete(claim.isPresent());
            // A claim abandoned at shutdown may still have won, so xcron needs a result. The job is already cancelled,
            // so it reports a failure without calling the handler.
            boolean mayHaveWon = claim.map(response -> !response.path("cancel").asBoolean()).orElse(givenUp.isDone());
            ObjectNode outcome = mayHaveWon ? work(handler) : Json.object();
            ended.complete(null);
            finish.accept(outcome.path("status").asText().equals("succeeded"));
            if (mayHaveWon) {
                deliver(output.addedTo(outcome));
            }
        } finally {
            reported.complete(null);
            context.leave();
        }
    }

    /**
     * Handles a repeated callback for this job's run, by claiming the new report URL and switching to it. Returns false
     * if the callback is for another run, or this job is not running.
     */
    boolean adopt(Job repeat) {
        if (!run.id().equals(repeat.run.id()) || !claimed.isDone() || ended.isDone() || run.jobState().isCancelled()) {
            return false;
        }
        // The callback's signature does not cover the report URL, which could be forged, so switch only after a node
        // has accepted a report there.
        run.jobState().applyResponse(send(repeat.path, run.jobState().heartbeat(), TIMEOUT));
        path = repeat.path;
        return !ended.isDone();
    }

    void cancel() {
        run.jobState().cancel();
        givenUp.complete(null);
    }

    /** Ensures that a cancelled transactional job never commits, and interrupts its handler. */
    synchronized void rollBack() {
        if (transactionThread != null && run.jobState().forbidCommit()) {
            isRolledBack = true;
            transactionThread.interrupt();
        }
    }

    private synchronized void setTransactionThread(Thread thread) {
        transactionThread = thread;
    }

    /**
     * Reports a job as failed because it did not stop at shutdown. If the handler still finishes before the process
     * exits, its result is reported too.
     */
    void abandon() {
        if (ended.complete(null)) {
            Background.daemon(() -> {
                ObjectNode outcome = isRolledBack ? failure(ROLLED_BACK)
                        : failure("the receiver shut down while the job was running").put("in_doubt", true);
                deliver(output.addedTo(outcome));
                reported.complete(null);
            }).start();
        }
    }

    private ObjectNode work(Handler handler) {
        try {
            if (!run.isCancelled()) {
                Background.daemon(this::sendHeartbeats).start();
                setTransactionThread(handler.isTransactional() ? Thread.currentThread() : null);
                handler.handle(run);
            }
            return run.jobState().sawCancel() ? failure("cancelled") : Json.object().put("status", "succeeded");
        } catch (Throwable e) {
            Background.LOG.log(Level.ERROR, "run " + run.id() + " of task " + run.task() + " failed", e);
            return failure(isRolledBack ? ROLLED_BACK : Errors.summary(e)).put("output", Errors.trace(e) + INSTANCE);
        } finally {
            setTransactionThread(null);
            // Clear the thread's interrupt flag, which would otherwise abort the final report.
            Thread.interrupted();
        }
    }

    private static ObjectNode failure(String message) {
        return Json.object().put("status", "failed").put("message", Texts.clip(message, JobState.MESSAGE_BYTES_MAX))
                .put("output", INSTANCE);
    }

    private static String hostName() {
        try {
            return InetAddress.getLocalHost().getHostName();
        } catch (UnknownHostException e) {
            return System.getenv().getOrDefault("HOSTNAME", "unknown");
        }
    }

    private void sendHeartbeats() {
        String limit = Objects.toString(run.header("xcron-job-heartbeat"), "");
        long intervalMs = limit.matches("[1-9]\\d{0,8}")
                ? Math.min(Long.parseLong(limit) * 1_000 / 3, INTERVAL_MS_MAX) : INTERVAL_MS_MAX;
        long tickMs = Math.min(intervalMs, TICK.toMillis());
        // Use a short timeout, so that there is time to try the next node if this one hangs.
        Duration timeout = Duration.ofMillis(Math.min(Math.max(intervalMs, TICK.toMillis()), TIMEOUT.toMillis()));
        ObjectNode last = null;
        for (long silentMs = tickMs; !Background.await(ended, Duration.ofMillis(tickMs)); silentMs += tickMs) {
            ObjectNode heartbeat = run.jobState().heartbeat();
            String used = path;
            if (heartbeat == last && silentMs + tickMs <= intervalMs) {
                continue;
            }
            try {
                JsonNode response = send(used, heartbeat, timeout);
                // Ignore the response if the report URL has changed meanwhile, because it concerns an earlier attempt.
                if (used.equals(path)) {
                    run.jobState().applyResponse(response);
                }
                last = heartbeat;
                silentMs = 0;
            } catch (XcronException e) {
                Background.LOG.log(Level.WARNING, "a heartbeat of run " + run.id() + " failed: " + e.getMessage());
            }
        }
    }

    /** Sends live output until the job ends. It has its own thread, so that a slow node cannot delay a heartbeat. */
    private void sendOutput() {
        OutputSender updates = new OutputSender(sender);
        Duration pause = OutputSender.FIRST_PAUSE;

        while (!Background.await(ended, pause) && !Thread.currentThread().isInterrupted()) {
            pause = updates.sendIfDue(path, output.update().put("claimant", claimant));
        }
    }

    /**
     * Sends a claim or a final report, with retries. Returns the response, or empty if the report was refused or given
     * up.
     */
    private Optional<JsonNode> deliver(ObjectNode report) {
        for (Instant deadline = Instant.now().plus(REPEAT_MAX);; Background.await(givenUp, TICK)) {
            try {
                return Optional.of(send(path, report, TIMEOUT));
            } catch (XcronException e) {
                Background.LOG.log(Level.WARNING, "a report of run " + run.id() + " failed: " + e.getMessage());
                if (e.isFinal() || givenUp.isDone() || Instant.now().isAfter(deadline)) {
                    return Optional.empty();
                }
            }
        }
    }

    private JsonNode send(String to, ObjectNode report, Duration timeout) {
        ObjectNode body = report.deepCopy().put("claimant", claimant);
        // A killed job sends no final report, so put this host's name and pid in heartbeats that have no message of
        // their own.
        if (body.path("status").asText().equals("running") && !body.hasNonNull("message")) {
            body.put("message", INSTANCE);
        }
        // Mark this POST as a read, so that the sender throws the actual error instead of wrapping it in
        // UnknownOutcome, as it does for a write that may have been applied.
        JsonNode response = sender.with(timeout, 0)
                .send("POST", to, body, Sender.Effect.READ, DECLARED_HEARTBEAT).json();
        // Check the body, so that a 200 from a server other than xcron is not mistaken for permission to run the job.
        if (!response.path("cancel").isBoolean()) {
            throw new XcronException("not the response to a report", null);
        }
        return response;
    }
}

package xcron;

import java.lang.System.Logger.Level;
import java.time.DateTimeException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Function;
import java.util.stream.Stream;

/** Calls handlers for authentic callbacks, once for each run, behind any HTTP server. */
public final class Receiver {
    /** The largest batch that xcron sends. Read at most one byte more. */
    public static final int BODY_BYTES_MAX = 4 << 20;

    private static final int JOBS_MAX = 100;
    /** How long a job's response waits for its claim, so that a refusal shows in the run's history. */
    private static final Duration CLAIM_WAIT = Duration.ofSeconds(1);
    /** At shutdown: how long a cancelled handler may take to stop, and then its report. */
    private static final Duration STOP_MAX = Duration.ofSeconds(5);
    /** At shutdown: how long an interrupted handler may take to end. Its run is then free for a rerun at once. */
    private static final Duration ROLLBACK_MAX = Duration.ofSeconds(1);

    /** What to respond. The body is JSON. */
    public record Reply(int status, String body) { }

    private final AtomicBoolean hasWarned = new AtomicBoolean();
    private final Verifier verifier;
    private final Sender reports;
    private final RunStore store;
    private final int batchConcurrency;
    private final Set<Job> jobs = ConcurrentHashMap.newKeySet();
    private boolean isClosing;

    /** {@code secret} is the output of {@code xcron secret NAME}. Long jobs report to the nodes of the client. */
    public Receiver(String secret, Xcron client, RunStore store, int batchConcurrency) {
        if (batchConcurrency < 1) {
            throw new IllegalArgumentException("batchConcurrency must be at least 1");
        }
        verifier = new Verifier(secret);
        reports = client.withToken("").sender();
        this.store = store;
        this.batchConcurrency = batchConcurrency;
    }

    /** Takes a request, with its body as received. The handler of a long job goes on after the reply. */
    public Reply handle(Handler handler, Map<String, String> requestHeaders, byte[] body) {
        Map<String, String> headers = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
        headers.putAll(requestHeaders);
        if (body.length > BODY_BYTES_MAX) {
            return reply(413, "the body is larger than any that xcron sends");
        }
        if (!verifier.accepts(headers, body, Instant.now())) {
            // Once, because anyone can send such requests.
            if (headers.containsKey("webhook-signature") && !hasWarned.getAndSet(true)) {
                Background.LOG.log(System.Logger.Level.WARNING, "a signature was refused: check the secret and clock");
            }
            return reply(401, "the signature is missing, wrong or too old");
        }
        if (headers.get("webhook-id").startsWith(Run.TEST_ID_PREFIX)) {
            return reply(200, "test call: the handler was skipped");
        }
        if (headers.containsKey("xcron-test")) {
            // The header is not signed. If someone has added it to a real run, a success would lose that run.
            return reply(409, "nothing was run: a test call must have a test id");
        }
        try {
            List<Run> runs = Run.read(headers::get, body);
            if (!headers.containsKey("xcron-batch")) {
                Run run = runs.get(0);
                return run(handler, run, headers.containsKey("xcron-report-url") ? new Job(reports, run) : null);
            }
            String timeout = headers.getOrDefault("xcron-timeout", "");
            var failed = Batch.run(runs, timeout, batchConcurrency, run -> run(handler, run, null).status == 200);
            return new Reply(200, Json.tree(Map.of("failed", failed)).toString());
        } catch (IllegalArgumentException | DateTimeException e) {
            return reply(400, "not a callback of xcron: " + e.getMessage());
        }
    }

    /** Refuses new jobs, and waits for the others. Those that outlast the grace period are cancelled and reported. */
    public void close(Duration grace) {
        synchronized (this) {
            isClosing = true;
        }
        awaitJobs(job -> job.reported, grace);
        jobs.forEach(Job::cancel);
        awaitJobs(job -> job.ended, STOP_MAX);
        jobs.forEach(Job::rollBack);
        awaitJobs(job -> job.ended, ROLLBACK_MAX);
        jobs.forEach(Job::abandon);
        awaitJobs(job -> job.reported, STOP_MAX);
    }

    /** Takes jobs again after {@link #close}. */
    public synchronized void reopen() {
        isClosing = false;
    }

    private void awaitJobs(Function<Job, CompletableFuture<Void>> stage, Duration limit) {
        Background.await(CompletableFuture.allOf(jobs.stream().map(stage).toArray(CompletableFuture<?>[]::new)), limit);
    }

    private Reply run(Handler handler, Run run, Job job) {
        try {
            // 409 makes xcron retry. So would 429 and 503, but they also slow down the receiver's other tasks.
            return switch (handler.deduplicates() ? RunStore.Claim.NEW : store.claim(run)) {
                case DONE -> reply(200, "already done");
                case STALE -> reply(409, "a newer generation has taken over the task");
                case RUNNING -> job != null && jobs.stream().anyMatch(running -> running.adopt(job))
                        ? reply(202, "accepted") : reply(409, "the run is still in progress");
                case NEW -> job == null ? call(handler, run) : start(handler, run, job);
            };
        } catch (XcronException.Busy e) {
            return reply(409, e.getMessage());
        } catch (Throwable e) {
            // Timers attach their key in this way, so that the handler's exception keeps its type.
            String where = Stream.of(e.getSuppressed()).filter(XcronException.class::isInstance)
                    .map(note -> " " + note.getMessage()).findFirst().orElse("");
            Background.LOG.log(Level.ERROR, "run " + run.id() + " of task " + run.task() + " failed" + where, e);
            // The text of any other exception may hold secrets, and is in the log.
            return reply(500, e instanceof XcronException ? e.getMessage() : e.getClass().getSimpleName());
        }
    }

    private Reply call(Handler handler, Run run) throws Exception {
        boolean succeeded = false;
        try {
            handler.handle(run);
            succeeded = true;
        } finally {
            finish(handler, run, succeeded);
        }
        return reply(200, "done");
    }

    private Reply start(Handler handler, Run run, Job job) {
        if (!admit(job)) {
            finish(handler, run, false);
            return reply(429, "the receiver is stopping, or runs too many jobs");
        }
        job.reported.thenRun(() -> jobs.remove(job));
        Background.daemon(() -> job.execute(handler, succeeded -> finish(handler, run, succeeded))).start();
        Background.await(job.claimed, CLAIM_WAIT);
        // A claim without a response may have won, so it goes on.
        return job.claimed.getNow(true) ? reply(202, "accepted") : reply(500, "no node accepted the claim");
    }

    private synchronized boolean admit(Job job) {
        return !isClosing && jobs.size() < JOBS_MAX && jobs.add(job);
    }

    private void finish(Handler handler, Run run, boolean succeeded) {
        try {
            if (!handler.deduplicates()) {
                store.finish(run, succeeded);
            }
        } catch (Exception e) {
            // The outcome stands. Calling work that is done a failure would have it done twice.
            Background.LOG.log(Level.ERROR, "the store did not record the end of run " + run.id(), e);
        }
    }

    private static Reply reply(int status, String detail) {
        return new Reply(status, Json.object().put("detail", detail).toString());
    }
}

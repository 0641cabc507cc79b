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
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.BiConsumer;
import java.util.function.Function;
import java.util.stream.Stream;

/** Calls handlers for authentic callbacks, once for each run, behind any HTTP server. */
public final class Receiver {
    /**
     * The size of the largest body that xcron sends. A server need read only one byte more to detect an oversized body.
     */
    public static final int BODY_BYTES_MAX = 4 << 20;

    private static final int JOBS_MAX = 100;
    /** The default limit on the threads of all batches: a little more than the 200 that Tomcat has for requests. */
    private static final int BATCH_THREADS = 256;
    private static final Reply DONE = reply(200, TimerResponse.DONE);
    /**
     * How long the HTTP response to a job's callback waits for the job's claim (its request to xcron for the sole right
     * to run). If the claim is refused in that time, the response is an error, which shows in the run's history.
     */
    private static final Duration CLAIM_WAIT = Duration.ofSeconds(1);
    /** Time limit for each of two shutdown steps: waiting for cancelled handlers to stop, and sending their reports. */
    private static final Duration STOP_MAX = Duration.ofSeconds(5);
    /**
     * How long shutdown waits for an interrupted transactional handler to roll back and end. If the handler ends in
     * time, its run is released and can be retried at once.
     */
    private static final Duration ROLLBACK_MAX = Duration.ofSeconds(1);

    /** Matches the names that a shell takes without quotes. */
    private static final String SHELL_WORD = "[A-Za-z0-9][A-Za-z0-9._:/-]{0,127}";

    /** The HTTP response to send to xcron. The body is JSON. */
    public record Reply(int status, String body) { }

    private final AtomicBoolean hasWarned = new AtomicBoolean();
    private final Verifier verifier;
    private final Sender reports;
    private final RunStore store;
    /** Returns the permits for the further workers of a batch with this handler. */
    private final Function<Handler, Semaphore> batchPermits;
    private final Set<Job> jobs = ConcurrentHashMap.newKeySet();
    private boolean isClosing;

    /**
     * Creates a receiver. {@code secret} verifies callbacks, and is the output of {@code xcron secret URL}. Long jobs
     * send their heartbeats and results to the nodes that {@code client} uses. The runs of batches are handled
     * concurrently, on up to 256 threads that all batches share, and one more for each batch.
     */
    public Receiver(String secret, Xcron client, RunStore store) {
        this(secret, client, store, sharedPermits());
    }

    /** Creates a receiver that handles up to {@code batchConcurrency} runs of each batch at once. */
    public Receiver(String secret, Xcron client, RunStore store, int batchConcurrency) {
        if (batchConcurrency < 1) {
            throw new IllegalArgumentException("batchConcurrency must be at least 1");
        }
        this(secret, client, store, _ -> new Semaphore(batchConcurrency - 1));
    }

    private Receiver(String secret, Xcron client, RunStore store, Function<Handler, Semaphore> batchPermits) {
        verifier = new Verifier(secret);
        reports = client.withToken("").sender();
        this.store = store;
        this.batchPermits = batchPermits;
    }

    private static Function<Handler, Semaphore> sharedPermits() {
        Semaphore shared = new Semaphore(BATCH_THREADS);
        // Timers run one at a time, because a process admits only a few.
        return handler -> handler instanceof Timers ? new Semaphore(0) : shared;
    }

    /**
     * Handles a callback for a server that sends no response headers. {@link Timers} still work, but xcron cannot
     * notice that their callbacks queue in front of the application.
     */
    public Reply handle(Handler handler, Map<String, String> requestHeaders, byte[] body) {
        return handle(handler, requestHeaders, body, (name, value) -> { });
    }

    /**
     * Verifies and handles a callback. {@code body} must be the bytes as received, and {@code setHeader} sets a header
     * of the response. The handler of a long job keeps running after this method returns.
     */
    public Reply handle(
            Handler handler, Map<String, String> requestHeaders, byte[] body, BiConsumer<String, String> setHeader) {
        Map<String, String> headers = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
        headers.putAll(requestHeaders);
        if (body.length > BODY_BYTES_MAX) {
            return reply(413, "the body is larger than any that xcron sends");
        }
        if (!verifier.accepts(headers, body, Instant.now())) {
            // Warn only once, because anyone could flood the log with such requests.
            if (headers.containsKey("webhook-signature") && !hasWarned.getAndSet(true)) {
                Background.LOG.log(System.Logger.Level.WARNING, "a signature was refused: check the secret and clock");
            }
            return reply(401, "the signature is missing, wrong or too old");
        }
        if (headers.get("webhook-id").startsWith(Run.TEST_ID_PREFIX)) {
            return reply(200, "test call: the handler was skipped");
        }
        if (headers.containsKey("xcron-test")) {
            // The xcron-test header is not signed, so it may have been added to a real run. A success response would
            // lose that run.
            return reply(409, "nothing was run: a test call must have a test id");
        }
        try {
            List<Run> runs = Run.read(headers::get, body);
            if (!headers.containsKey("xcron-batch")) {
                Run run = runs.get(0);
                run.setTimerResponse(new TimerResponse(setHeader));
                return run(handler, run, headers.containsKey("xcron-report-url") ? new Job(reports, run) : null);
            }
            String timeout = headers.getOrDefault("xcron-timeout", "");
            var batch = new Batch(runs, timeout, batchPermits.apply(handler),
                    run -> run(handler, run, null).status == 200);
            List<String> failed = batch.run(handler instanceof Timers);
            return new Reply(200, Json.tree(Map.of("failed", failed)).toString());
        } catch (IllegalArgumentException | DateTimeException e) {
            return reply(400, "not a callback of xcron: " + e.getMessage());
        }
    }

    /**
     * Responds with 404 to a request for a handler that the application does not have. For an authentic callback, the
     * response names the command that ends the task's failures, because alerts quote it.
     */
    public Reply handleUnknown(String name, Map<String, String> requestHeaders, byte[] body) {
        Map<String, String> headers = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
        headers.putAll(requestHeaders);
        if (body.length > BODY_BYTES_MAX || !verifier.accepts(headers, body, Instant.now())) {
            return reply(404, "this instance has no handler of that name");
        }

        String task = headers.getOrDefault("xcron-task-id", "");
        String namespace = headers.getOrDefault("xcron-namespace", "");
        String command = "xcron task delete " + (task.matches(SHELL_WORD) ? task : "ID")
                + (namespace.matches(SHELL_WORD) ? " --namespace " + namespace : "");
        return reply(404, "this application has no handler \"" + Texts.clip(name, 128) + "\". Deploy it again, or run: "
                + command);
    }

    /** Refuses new jobs, and waits for running ones. Jobs that outlast the grace period are cancelled and reported. */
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

    /** Accepts new jobs again after {@link #close}. */
    public synchronized void reopen() {
        isClosing = false;
    }

    private void awaitJobs(Function<Job, CompletableFuture<Void>> stage, Duration limit) {
        Background.await(CompletableFuture.allOf(jobs.stream().map(stage).toArray(CompletableFuture<?>[]::new)), limit);
    }

    private Reply run(Handler handler, Run run, Job job) {
        LoggingContext context = LoggingContext.enter(run);
        try {
            // 409 makes xcron retry. So would 429 and 503, but they also make xcron slow down the callbacks of other
            // tasks to this receiver.
            return switch (handler.deduplicates() ? RunStore.Claim.NEW : store.claim(run)) {
                case DONE -> reply(200, "already done");
                case STALE -> reply(409, "a newer generation has taken over the task");
                case RUNNING -> job != null && jobs.stream().anyMatch(running -> running.adopt(job))
                        ? reply(202, "accepted") : reply(409, "the run is still in progress");
                case NEW -> job == null ? call(handler, run) : start(handler, run, job);
            };
        } catch (XcronException.Busy e) {
            return reply(e.status, e.getMessage());
        } catch (Throwable e) {
            // Timers attach their key as a suppressed exception, so that the handler's exception keeps its type.
            String where = Stream.of(e.getSuppressed()).filter(XcronException.class::isInstance)
                    .map(note -> " " + note.getMessage()).findFirst().orElse("");
            Background.LOG.log(Level.ERROR, "run " + run.id() + " of task " + run.task() + " failed" + where, e);
            // Respond with the message only for the SDK's own exceptions. Other messages may hold secrets, and are in
            // the log.
            boolean isOwn = e instanceof XcronException || e instanceof Deadline.Passed;
            return reply(500, isOwn ? e.getMessage() : e.getClass().getSimpleName());
        } finally {
            context.leave();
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

        String detail = run.timerResponse().detail();
        return detail.equals(TimerResponse.DONE) ? DONE : reply(200, detail);
    }

    private Reply start(Handler handler, Run run, Job job) {
        if (!admit(job)) {
            finish(handler, run, false);
            return reply(429, "the receiver is stopping, or runs too many jobs");
        }
        job.reported.thenRun(() -> jobs.remove(job));
        Background.daemon(() -> job.execute(handler, succeeded -> finish(handler, run, succeeded))).start();
        Background.await(job.claimed, CLAIM_WAIT);
        // If xcron has not yet responded to the claim (the request for the sole right to run the job), it may still
        // have granted it. So accept the job, and let its thread keep retrying the claim.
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
            // Only log the store's error. Reporting finished work as failed would make xcron run it again.
            Background.LOG.log(Level.ERROR, "the store did not record the end of run " + run.id(), e);
        }
    }

    private static Reply reply(int status, String detail) {
        return new Reply(status, Json.object().put("detail", detail).toString());
    }
}

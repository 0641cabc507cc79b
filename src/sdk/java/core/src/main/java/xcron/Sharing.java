package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import java.util.stream.Collectors;

/**
 * Lets concurrent calls share requests, because a request costs far more CPU than an item of a batch.
 *
 * <p>In the automatic mode, only the first attempt of a create is shared. If that fails, the call continues alone, with
 * its own retries and errors. The explicit mode also shares deletes. Only its batch's idempotency key makes such a
 * delete safe to repeat, so that mode retries the batch as a whole.
 */
final class Sharing {
    /** In the automatic mode, this many concurrent creates get their own requests, which have the lowest latency. */
    private static final int ALONE_MAX = 8;
    /** While this many batches are in flight, further calls gather until their batch is full or GATHER has passed. */
    private static final int IN_FLIGHT = 2;
    private static final Duration GATHER = Duration.ofMillis(10);
    private static final int ITEMS_MAX = 100;
    /** A longer item travels alone, so a batch stays below the node's 4 MiB. */
    private static final int ITEM_LENGTH_MAX = 8_192;
    /** How long the automatic mode sends no batch after a proxy has blocked one. */
    private static final Duration BLOCKED = Duration.ofMinutes(1);
    /** Batches have their own threads, because the interruption of one caller must not fail the others. */
    private static final Executor SENDERS = Executors.newCachedThreadPool(work -> {
        Thread thread = new Thread(work, "xcron-shared-request");
        thread.setDaemon(true);
        return thread;
    });

    enum Mode { OFF, AUTOMATIC, EXPLICIT }

    /** Without a result, the call continues alone. {@code failed} then counts as its first attempt, unless null. */
    private record Outcome(JsonNode result, Sender.Attempt failed) { }

    private record Call(String json, boolean isDelete, CompletableFuture<Outcome> outcome) {
        void continueAlone(Sender.Attempt failed) {
            outcome.complete(new Outcome(null, failed));
        }
    }

    private final Sender sender;
    private final String target;
    private final Mode mode;
    private final AtomicInteger shareableCalls = new AtomicInteger();
    private final List<Call> waiting = new ArrayList<>();
    private int inFlight;
    private volatile boolean hasBatchSucceeded;
    private volatile long blockedUntilNanos = System.nanoTime();

    Sharing(Sender sender, String target, Mode mode) {
        this.sender = sender;
        this.target = target;
        // A batch waits for its slowest item, so the other calls need the time for that, and a retry of their own.
        boolean isPatient = sender.timeout().compareTo(Sender.DEFAULT_TIMEOUT) >= 0 && sender.retries() > 0;
        this.mode = mode == Mode.AUTOMATIC && !isPatient ? Mode.OFF : mode;
    }

    /** Sends a write as {@code item} in a batch, or else through {@code alone}, which gets a failed attempt or null. */
    JsonNode write(JsonNode item, Function<Sender.Attempt, JsonNode> alone) {
        boolean isDelete = item.has("delete");
        if (mode == Mode.OFF || mode == Mode.AUTOMATIC && isDelete) {
            return alone.apply(null);
        }
        boolean isBusy = shareableCalls.incrementAndGet() > ALONE_MAX;
        try {
            if (mode == Mode.AUTOMATIC && (!isBusy || System.nanoTime() - blockedUntilNanos < 0)) {
                return alone.apply(null);
            }
            String json = item.toString();
            if (json.length() > ITEM_LENGTH_MAX) {
                return alone.apply(null);
            }
            Outcome outcome = share(new Call(json, isDelete, new CompletableFuture<>()));
            return outcome.result == null ? alone.apply(outcome.failed) : outcome.result;
        } finally {
            shareableCalls.decrementAndGet();
        }
    }

    private Outcome share(Call call) {
        // The first call that has to gather keeps the time for its whole batch.
        if (enqueue(call) == 1 && !Background.await(call.outcome, GATHER)) {
            flushIfWaiting(call);
        }
        try {
            return call.outcome.get();
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            synchronized (this) {
                waiting.remove(call);
            }
            throw new XcronException.UnknownOutcome(new XcronException("the thread was interrupted", null));
        } catch (ExecutionException e) {
            throw (XcronException) e.getCause();
        }
    }

    /** Returns the number of calls that are now waiting. */
    private synchronized int enqueue(Call call) {
        waiting.add(call);
        if (inFlight < IN_FLIGHT || waiting.size() >= ITEMS_MAX) {
            flush();
        }
        return waiting.size();
    }

    private synchronized void flushIfWaiting(Call call) {
        if (waiting.contains(call)) {
            flush();
        }
    }

    private synchronized void onBatchEnd() {
        if (--inFlight < IN_FLIGHT && !waiting.isEmpty()) {
            flush();
        }
    }

    private synchronized void flush() {
        List<Call> calls = List.copyOf(waiting);
        SENDERS.execute(() -> sendAll(calls));
        waiting.clear();
        inFlight++;
    }

    private void sendAll(List<Call> calls) {
        try {
            var body = new Json.Encoded(calls.stream().map(Call::json).collect(Collectors.joining(",", "[", "]")));
            if (mode == Mode.EXPLICIT) {
                sendWithRetries(calls, body);
            } else {
                sendOnce(calls, body);
            }
        } finally {
            calls.stream().filter(call -> !call.outcome.isDone())
                    .forEach(call -> doubt(call, new XcronException("the batch has no result for this call", null)));
            onBatchEnd();
        }
    }

    private void sendWithRetries(List<Call> calls, Json.Encoded body) {
        Map<String, String> headers = Map.of("idempotency-key", Texts.randomId());
        Sender.Attempt first = sender.postOnce(target, body, headers);
        // One item may be the cause of a refusal, or a proxy may allow only the routes of single calls.
        if (first.failure() != null && first.failure().isFinal() && !first.failure().mayBeApplied()) {
            calls.forEach(call -> call.continueAlone(null));
            return;
        }
        try {
            Sender.Result response = sender.send("POST", target, body, Sender.Effect.IDEMPOTENT, headers, first);
            settle(calls, response.json(), response.afterDoubt());
        } catch (XcronException e) {
            calls.forEach(e.isFinal()
                    ? call -> call.continueAlone(null) : call -> call.outcome.completeExceptionally(e));
        }
    }

    private void sendOnce(List<Call> calls, Json.Encoded body) {
        Sender.Attempt attempt = sender.postOnce(target, body, Map.of());
        Sender.Failure failure = attempt.failure();
        if (failure == null && attempt.json().path("results").isArray()) {
            hasBatchSucceeded = true;
            settle(calls, attempt.json(), false);
            return;
        }
        if (failure == null || isBlockedByProxy(failure)) {
            blockedUntilNanos = System.nanoTime() + BLOCKED.toNanos();
        }
        if (failure != null && !failure.isFinal()) {
            calls.forEach(call -> call.continueAlone(attempt));
        } else if (failure != null) {
            // A failure that is final for the batch need not be final for a single call.
            calls.forEach(failure.mayBeApplied()
                    ? call -> doubt(call, failure.error()) : call -> call.continueAlone(null));
        }
    }

    /** Some proxies block a route by closing the connection. Once a batch has passed, that is more likely an outage. */
    private boolean isBlockedByProxy(Sender.Failure failure) {
        return !(failure.error() instanceof XcronException.Rejected)
                && (failure.isFinal() || failure.mayBeApplied() && !hasBatchSucceeded);
    }

    private void settle(List<Call> calls, JsonNode response, boolean afterDoubt) {
        for (JsonNode result : response.path("results")) {
            Call call = calls.get(result.path("index").asInt(-1));
            if (!result.hasNonNull("problem")) {
                call.outcome.complete(new Outcome(result, null));
                continue;
            }
            Problem problem = Json.as(result.get("problem"), Problem.class);
            if (afterDoubt || problem.mayBeApplied()) {
                doubt(call, new XcronException.Rejected(problem));
            } else if (call.isDelete && problem.code().equals("task_not_found")) {
                // Sent again, this delete could hit a task that a later call has created.
                call.outcome.completeExceptionally(new XcronException.Rejected(problem));
            } else {
                // Only a single request gets the exact error, with its Retry-After.
                call.continueAlone(null);
            }
        }
    }

    /** Handles an item that may have been applied: a create is safe to repeat alone, and a delete is not. */
    private void doubt(Call call, XcronException error) {
        if (call.isDelete) {
            call.outcome.completeExceptionally(new XcronException.UnknownOutcome(error));
        } else {
            Sender.Failure failure = new Sender.Failure(error, true, false, false, 0);
            call.continueAlone(new Sender.Attempt(sender.current().get(), null, failure));
        }
    }
}

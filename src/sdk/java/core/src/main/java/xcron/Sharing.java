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
import java.util.function.Function;
import java.util.stream.Collectors;

/**
 * Combines concurrent calls into shared batch requests, because a separate request costs far more CPU than an item of a
 * batch.
 *
 * <p>In the automatic mode, only the first attempt of a create is shared. If that fails, the call continues alone, with
 * its own retries and errors. The explicit mode also shares deletes. Only its batch's idempotency key makes such a
 * delete safe to repeat, so that mode retries the batch as a whole.
 */
final class Sharing {
    /**
     * While this many calls are in flight, alone or in batches, further ones are queued until their batch is full or
     * {@code GATHER} has passed. Below it, the automatic mode gives each create its own request.
     */
    private static final int IN_FLIGHT = 2;
    private static final Duration GATHER = Duration.ofMillis(10);
    /** A full batch leaves at once, so that the node works on one batch while many callers prepare the next. */
    private static final int ITEMS_MAX = 128;
    /** A batch with this many characters is full, so that it stays below the 1 MiB that nginx accepts by default. */
    private static final int BATCH_LENGTH_MAX = 256 << 10;
    /** The longest item to batch. A longer one gets its own request. */
    private static final int ITEM_LENGTH_MAX = 8_192;
    /** How long automatic batching stays off after a proxy has blocked a batch request. */
    private static final Duration BLOCKED = Duration.ofMinutes(1);
    /** Batches have their own threads, because the interruption of one caller must not fail the others. */
    private static final Executor SENDERS = Executors.newCachedThreadPool(work -> {
        Thread thread = new Thread(work, "xcron-shared-request");
        thread.setDaemon(true);
        return thread;
    });

    enum Mode { OFF, AUTOMATIC, EXPLICIT }

    /**
     * The outcome of a batched call. If {@code result} is null, the call sends its own request, and a non-null {@code
     * failed} counts as its first attempt.
     */
    private record Outcome(JsonNode result, Sender.Attempt failed) { }

    /** A queued or batched call. {@code resumed} completes when its caller has stopped waiting for the outcome. */
    private record Call(
            String json, boolean isDelete, CompletableFuture<Outcome> outcome, CompletableFuture<Void> resumed) {
        void continueAlone(Sender.Attempt failed) {
            outcome.complete(new Outcome(null, failed));
        }
    }

    private final Sender sender;
    private final String target;
    private final Mode mode;
    private final List<Call> waiting = new ArrayList<>();
    private int waitingLength;
    private int inFlight;
    private volatile boolean hasBatchSucceeded;
    private volatile long blockedUntilNanos = System.nanoTime();

    Sharing(Sender sender, String target, Mode mode) {
        this.sender = sender;
        this.target = target;
        // Batch automatically only with retries and at least the default timeout. A batch waits for its slowest item,
        // and after a failure each call needs a retry of its own.
        boolean isPatient = sender.timeout().compareTo(Sender.DEFAULT_TIMEOUT) >= 0 && sender.retries() > 0;
        this.mode = mode == Mode.AUTOMATIC && !isPatient ? Mode.OFF : mode;
    }

    /**
     * Sends a write as {@code item} in a batch, or as a separate request through {@code alone}. That function gets the
     * failed batch attempt, or null if there is none to count.
     */
    JsonNode write(JsonNode item, Function<Sender.Attempt, JsonNode> alone) {
        boolean isDelete = item.has("delete");
        if (mode == Mode.OFF || mode == Mode.AUTOMATIC && isDelete) {
            return alone.apply(null);
        }
        if (mode == Mode.AUTOMATIC && tryBeginAlone()) {
            try {
                return alone.apply(null);
            } finally {
                onRequestEnd(1);
            }
        }

        String json = item.toString();
        if (json.length() > ITEM_LENGTH_MAX) {
            return alone.apply(null);
        }
        Outcome outcome = share(new Call(json, isDelete, new CompletableFuture<>(), new CompletableFuture<>()));
        return outcome.result == null ? alone.apply(outcome.failed) : outcome.result;
    }

    /** Returns whether the caller should send its own request, and then call {@link #onRequestEnd}. */
    private synchronized boolean tryBeginAlone() {
        boolean isBlocked = System.nanoTime() - blockedUntilNanos < 0;
        if (inFlight >= IN_FLIGHT && !isBlocked) {
            return false;
        }
        inFlight++;
        return true;
    }

    private Outcome share(Call call) {
        // The first queued call acts as the batch's timer, and flushes the batch after GATHER.
        if (enqueue(call) == 1 && !Background.await(call.outcome, GATHER)) {
            flushIfWaiting(call);
        }
        try {
            return call.outcome.get();
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            synchronized (this) {
                if (waiting.remove(call)) {
                    waitingLength -= call.json.length();
                }
            }
            throw new XcronException.UnknownOutcome(new XcronException("the thread was interrupted", null));
        } catch (ExecutionException e) {
            throw (XcronException) e.getCause();
        } finally {
            call.resumed.complete(null);
        }
    }

    /** Queues the call, and sends the batch if it need not wait. Returns the number of calls still queued. */
    private synchronized int enqueue(Call call) {
        waiting.add(call);
        waitingLength += call.json.length();
        if (inFlight < IN_FLIGHT || waiting.size() >= ITEMS_MAX || waitingLength >= BATCH_LENGTH_MAX) {
            flush();
        }
        return waiting.size();
    }

    private synchronized void flushIfWaiting(Call call) {
        if (waiting.contains(call)) {
            flush();
        }
    }

    private synchronized void onRequestEnd(int calls) {
        inFlight -= calls;
        if (inFlight < IN_FLIGHT && !waiting.isEmpty()) {
            flush();
        }
    }

    private synchronized void flush() {
        List<Call> calls = List.copyOf(waiting);
        SENDERS.execute(() -> sendAll(calls));
        waiting.clear();
        waitingLength = 0;
        inFlight += calls.size();

        // The batch ends only when its callers have resumed, so that their next calls can join those that are queued.
        CompletableFuture.allOf(calls.stream().map(Call::resumed).toArray(CompletableFuture<?>[]::new))
                .thenRun(() -> onRequestEnd(calls.size()));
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
                    .forEach(call -> handleUnknownOutcome(call,
                            new XcronException("the batch has no result for this call", null)));
        }
    }

    private void sendWithRetries(List<Call> calls, Json.Encoded body) {
        Map<String, String> headers = Map.of("idempotency-key", Texts.randomId());
        Sender.Attempt first = sender.postOnce(target, body, headers);
        // Fall back to separate requests: one item may have caused the rejection, or a proxy may block the batch route.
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
            // The batch cannot be retried, but its calls may still succeed as separate requests.
            calls.forEach(failure.mayBeApplied()
                    ? call -> handleUnknownOutcome(call, failure.error()) : call -> call.continueAlone(null));
        }
    }

    /**
     * Guesses whether a proxy blocks the batch route. Some proxies do so by closing the connection, but if a batch has
     * succeeded before, a closed connection more likely means an outage.
     */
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
                handleUnknownOutcome(call, new XcronException.Rejected(problem));
            } else if (call.isDelete && problem.code().equals("task_not_found")) {
                // Do not resend a delete that found nothing: it could remove a task that a later call has created.
                call.outcome.completeExceptionally(new XcronException.Rejected(problem));
            } else {
                // Resend the item as a separate request to get its exact error, because batch results lack Retry-After.
                call.continueAlone(null);
            }
        }
    }

    /** Handles an item that may have been applied: a create is safe to repeat alone, and a delete is not. */
    private void handleUnknownOutcome(Call call, XcronException error) {
        if (call.isDelete) {
            call.outcome.completeExceptionally(new XcronException.UnknownOutcome(error));
        } else {
            Sender.Failure failure = new Sender.Failure(error, true, false, false, 0);
            call.continueAlone(new Sender.Attempt(sender.current().get(), null, failure));
        }
    }
}

package xcron;

import com.fasterxml.jackson.databind.JsonNode;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.net.ConnectException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpConnectTimeoutException;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.security.cert.CertificateException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.regex.Pattern;
import javax.net.ssl.SSLHandshakeException;

/** Sends a request until it succeeds or must not be repeated. {@code current} is the node that is tried first. */
record Sender(HttpClient http, List<String> nodes, AtomicInteger current, String token, Duration timeout, int retries) {
    static final Duration DEFAULT_TIMEOUT = Duration.ofSeconds(10);
    private static final Pattern JSON_TYPE = Pattern.compile("[/+]json\\b");
    private static final long BACKOFF_MS_MAX = 2_000;
    /** The longest Retry-After that the client waits for. With a longer one, the caller gets the error. */
    private static final long RETRY_AFTER_MS_MAX = 30_000;
    /** The minute, counted from the Unix epoch, in which an untrusted certificate was last logged. */
    private static final AtomicLong UNTRUSTED_MINUTE = new AtomicLong();

    /** Decides whether a request is sent again after a node may have received it. */
    enum Effect { READ, IDEMPOTENT, UNREPEATABLE }

    /** A successful response. {@code afterDoubt} is true if an earlier, failed attempt may have been applied too. */
    record Result(JsonNode json, boolean afterDoubt) { }

    record Failure(XcronException error, boolean mayBeApplied, boolean isFinal, boolean isNodeFault,
            long retryAfterMs) { }

    /** One attempt at the node with this index. Either {@code json} or {@code failure} is null. */
    record Attempt(int node, JsonNode json, Failure failure) { }

    Sender with(Duration otherTimeout, int otherRetries) {
        return new Sender(http, nodes, current, token, otherTimeout, otherRetries);
    }

    /** Posts to the current node, without retries. If a batch fails, its calls can retry through {@code send}. */
    Attempt postOnce(String target, Object body, Map<String, String> headers) {
        return attempt(prepare("POST", body, Effect.IDEMPOTENT, headers), target, current.get());
    }

    Result send(String method, String target, Object body, Effect effect, Map<String, String> headers) {
        return send(method, target, body, effect, headers, null);
    }

    /** Sends a request with retries and failover. If {@code first} is not null, it counts as the first attempt. */
    Result send(String method, String target, Object body, Effect effect, Map<String, String> headers, Attempt first) {
        HttpRequest.Builder request = prepare(method, body, effect, headers);
        Attempt last = first == null ? attempt(request, target, current.get()) : first;
        int index = last.node;
        int untried = nodes.size() - 1;
        int retried = 0;
        boolean inDoubt = false;
        for (; last.failure != null; last = attempt(request, target, index)) {
            Failure failure = last.failure;
            // Once an attempt may have been applied, the outcome stays unknown, even if a later attempt is rejected.
            inDoubt |= failure.mayBeApplied && effect != Effect.READ;
            if (failure.isNodeFault) {
                // Advance the shared node index only if it still points at the failed node, so that concurrent failures
                // on that node advance it only once.
                current.compareAndSet(index, (index + 1) % nodes.size());
                index = (index + 1) % nodes.size();
            }
            boolean mayRepeat = !failure.isFinal && !(inDoubt && effect == Effect.UNREPEATABLE);
            if (mayRepeat && failure.isNodeFault && untried-- > 0) {
                continue;
            }
            long backoffMs = Math.min(200L << Math.min(retried, 16), BACKOFF_MS_MAX);
            long pauseMs = Math.max(failure.retryAfterMs, ThreadLocalRandom.current().nextLong(100, backoffMs));
            if (!mayRepeat || retried++ >= retries || pauseMs > RETRY_AFTER_MS_MAX || !sleep(pauseMs)) {
                throw inDoubt ? new XcronException.UnknownOutcome(failure.error) : failure.error;
            }
        }
        return new Result(last.json, inDoubt);
    }

    private HttpRequest.Builder prepare(String method, Object body, Effect effect, Map<String, String> headers) {
        byte[] bytes = body == null ? new byte[0] : Json.bytes(body);
        HttpRequest.Builder request = HttpRequest.newBuilder().version(HttpClient.Version.HTTP_1_1).timeout(timeout)
                .method(method, HttpRequest.BodyPublishers.ofByteArray(bytes))
                .headers("user-agent", "xcron-java", "content-type", "application/json");
        if (effect != Effect.READ) {
            request.header("idempotency-key", Texts.randomId());
        }
        if (!token.isEmpty()) {
            request.header("authorization", "Bearer " + token);
        }
        headers.forEach(request::setHeader);
        return request;
    }

    private static boolean sleep(long ms) {
        Background.await(new CompletableFuture<>(), Duration.ofMillis(ms));
        return !Thread.currentThread().isInterrupted();
    }

    private Attempt attempt(HttpRequest.Builder request, String target, int index) {
        Object result = exchange(request.uri(URI.create(nodes.get(index) + target)).build(), nodes.get(index));
        return result instanceof Failure failure
                ? new Attempt(index, null, failure) : new Attempt(index, (JsonNode) result, null);
    }

    /**
     * Makes one HTTP request, and returns a JsonNode or a Failure. Errors omit the path, because the path of a long
     * job's report URL contains a secret token.
     */
    private Object exchange(HttpRequest request, String node) {
        long deadlineNanos = System.nanoTime() + timeout.toNanos();
        try {
            // Use the blocking send, because on one or two cores sendAsync would start a new thread for each response.
            HttpResponse<BoundedBody> response = http.send(request, _ -> new BoundedBody());
            return read(response, response.body().await(deadlineNanos));
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            return new Failure(new XcronException("interrupted while waiting for " + node, e), true, true, true, 0);
        } catch (IOException | IllegalArgumentException cause) {
            // The JDK throws IllegalArgumentException for some malformed responses.
            if (System.nanoTime() - deadlineNanos >= 0) {
                var error = new XcronException("no response from " + node + " in " + timeout.toMillis() + " ms", cause);
                return new Failure(error, true, false, true, 0);
            }
            logIfUntrusted(node, cause);
            boolean neverLeft = cause instanceof ConnectException || cause instanceof HttpConnectTimeoutException
                    || cause instanceof SSLHandshakeException;
            return new Failure(new XcronException(node + ": " + cause, cause), !neverLeft, false, true, 0);
        }
    }

    /**
     * Logs an untrusted certificate, at most once a minute. Callers treat the failure as a passing outage, but it lasts
     * until a person fixes it.
     */
    private static void logIfUntrusted(String node, Throwable error) {
        long minute = System.currentTimeMillis() / 60_000;
        if (Errors.causes(error).stream().anyMatch(CertificateException.class::isInstance)
                && UNTRUSTED_MINUTE.getAndSet(minute) != minute) {
            Background.LOG.log(Level.ERROR, "configuration error: the certificate of " + node + " is not trusted, so "
                    + "no timer, schedule or report reaches that node. For a private CA, set xcron.ca-file (without "
                    + "Spring, pass an HttpClient). Cause: " + error.getMessage());
        }
    }

    private static Object read(HttpResponse<?> response, byte[] body) {
        int status = response.statusCode();
        boolean isJson = JSON_TYPE.matcher(response.headers().firstValue("content-type").orElse("")).find();
        JsonNode json = isJson ? Json.parse(body) : Json.tree(new String(body, StandardCharsets.UTF_8));
        if (status / 100 == 2 && !json.isMissingNode()) {
            return json;
        }
        long retryAfterMs = response.headers().firstValue("retry-after").filter(text -> text.matches("\\d{1,9}"))
                .map(Long::parseLong).orElse(0L) * 1_000;
        if (json.has("code") && json.has("certainty") && json.has("retry")) {
            Problem problem = Json.as(json, Problem.class);
            return new Failure(new XcronException.Rejected(problem), problem.mayBeApplied(), problem.isFinal(),
                    status == 503 || status == 504, retryAfterMs);
        }
        // A proxy may return an error even though the node applied the request.
        boolean isLost = status >= 500 || status == 408 || status / 100 == 2;
        var error = new XcronException("a response with status " + status + " is not one of xcron's", null);
        return new Failure(error, isLost, !isLost && status != 429, isLost, retryAfterMs);
    }
}

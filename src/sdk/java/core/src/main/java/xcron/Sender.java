package xcron;

import com.fasterxml.jackson.databind.JsonNode;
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
import java.util.concurrent.CompletionException;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import javax.net.ssl.SSLHandshakeException;

/** Sends a request until it succeeds or must not be repeated. {@code current} is the node that is tried first. */
record Sender(HttpClient http, List<String> nodes, AtomicInteger current, String token, Duration timeout, int retries) {
    private static final long BACKOFF_MS_MAX = 2_000;
    /** A longer Retry-After is left to the caller. */
    private static final long RETRY_AFTER_MS_MAX = 30_000;
    /** The minute in which an untrusted certificate was last logged. */
    private static final AtomicLong UNTRUSTED_MINUTE = new AtomicLong();

    /** Decides whether a request is sent again after a node may have received it. */
    enum Effect { READ, IDEMPOTENT, UNREPEATABLE }

    /** {@code afterDoubt}: an earlier attempt may have been applied too. */
    record Result(JsonNode json, boolean afterDoubt) { }

    private record Failure(XcronException error, boolean mayBeApplied, boolean isFinal, boolean isNodeFault,
            long retryAfterMs) { }

    Sender with(Duration otherTimeout, int otherRetries) {
        return new Sender(http, nodes, current, token, otherTimeout, otherRetries);
    }

    Result send(String method, String target, Object body, Effect effect, Map<String, String> headers) {
        HttpRequest.Builder request = prepare(method, body, effect);
        headers.forEach(request::setHeader);
        int index = current.get();
        int untried = nodes.size() - 1;
        int retried = 0;
        boolean inDoubt = false;
        while (true) {
            Object result = attempt(request.uri(URI.create(nodes.get(index) + target)).build(), nodes.get(index));
            if (!(result instanceof Failure failure)) {
                return new Result((JsonNode) result, inDoubt);
            }
            // A later rejection says nothing about an earlier attempt.
            inDoubt |= failure.mayBeApplied && effect != Effect.READ;
            if (failure.isNodeFault) {
                // Concurrent calls that fail on the same node move on only once.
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
    }

    private HttpRequest.Builder prepare(String method, Object body, Effect effect) {
        byte[] bytes = body == null ? new byte[0] : Json.bytes(body);
        HttpRequest.Builder request = HttpRequest.newBuilder().version(HttpClient.Version.HTTP_1_1)
                .method(method, HttpRequest.BodyPublishers.ofByteArray(bytes))
                .headers("user-agent", "xcron-java", "content-type", "application/json");
        if (effect != Effect.READ) {
            request.header("idempotency-key", Texts.randomId());
        }
        return token.isEmpty() ? request : request.header("authorization", "Bearer " + token);
    }

    private static boolean sleep(long ms) {
        Background.await(new CompletableFuture<>(), Duration.ofMillis(ms));
        return !Thread.currentThread().isInterrupted();
    }

    /** Returns the JSON, or a failure. Errors name only the node: the path of a report is a credential. */
    private Object attempt(HttpRequest request, String node) {
        // A request's own timeout would end with the response's headers.
        CompletableFuture<HttpResponse<byte[]>> pending = http.sendAsync(request, info -> new BoundedBody());
        if (!Background.await(pending, timeout)) {
            pending.cancel(true);
            var error = new XcronException("no response from " + node + " in " + timeout.toMillis() + " ms", null);
            return new Failure(error, true, Thread.currentThread().isInterrupted(), true, 0);
        }
        try {
            return read(pending.join());
        } catch (CompletionException e) {
            Throwable cause = e.getCause();
            logIfUntrusted(node, cause);
            boolean neverLeft = cause instanceof ConnectException || cause instanceof HttpConnectTimeoutException
                    || cause instanceof SSLHandshakeException;
            return new Failure(new XcronException(node + ": " + cause, cause), !neverLeft, false, true, 0);
        }
    }

    /** Callers treat this failure as an outage and carry on, but it lasts until a person acts, so the log repeats. */
    private static void logIfUntrusted(String node, Throwable error) {
        long minute = System.currentTimeMillis() / 60_000;
        if (Errors.causes(error).stream().anyMatch(CertificateException.class::isInstance)
                && UNTRUSTED_MINUTE.getAndSet(minute) != minute) {
            Background.LOG.log(Level.ERROR, "configuration error: the certificate of " + node + " is not trusted, so "
                    + "no timer, schedule or report reaches that node. For a private CA, set xcron.ca-file (without "
                    + "Spring, pass an HttpClient). Cause: " + error.getMessage());
        }
    }

    private static Object read(HttpResponse<byte[]> response) {
        int status = response.statusCode();
        boolean isJson = response.headers().firstValue("content-type").orElse("").matches(".*[/+]json\\b.*");
        JsonNode json = isJson
                ? Json.parse(response.body()) : Json.tree(new String(response.body(), StandardCharsets.UTF_8));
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
        // A proxy may have lost the node's response.
        boolean isLost = status >= 500 || status == 408 || status / 100 == 2;
        var error = new XcronException("a response with status " + status + " is not one of xcron's", null);
        return new Failure(error, isLost, !isLost && status != 429, isLost, retryAfterMs);
    }
}

package xcron;

import java.io.IOException;
import java.net.http.HttpResponse;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Flow;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/**
 * Reads a response body with a size limit and a deadline. The JDK's request timeout covers only the headers. The caller
 * keeps the deadline in {@link #await}, because an alarm would wake another thread for each request.
 */
final class BoundedBody implements HttpResponse.BodySubscriber<BoundedBody> {
    private static final int BYTES_MAX = 128 << 20;

    private final HttpResponse.BodySubscriber<byte[]> all = HttpResponse.BodySubscribers.ofByteArray();
    private final CompletableFuture<Flow.Subscription> subscription = new CompletableFuture<>();
    private long size;

    /** Returns the whole body. After a failure, it closes the connection. */
    byte[] await(long deadlineNanos) throws IOException, InterruptedException {
        try {
            return all.getBody().toCompletableFuture().get(deadlineNanos - System.nanoTime(), TimeUnit.NANOSECONDS);
        } catch (InterruptedException e) {
            subscription.thenAccept(Flow.Subscription::cancel);
            throw e;
        } catch (ExecutionException | TimeoutException e) {
            subscription.thenAccept(Flow.Subscription::cancel);
            throw new IOException(e.getMessage(), e);
        }
    }

    @Override
    public CompletionStage<BoundedBody> getBody() {
        return CompletableFuture.completedFuture(this);
    }

    @Override
    public void onSubscribe(Flow.Subscription given) {
        subscription.complete(given);
        all.onSubscribe(given);
    }

    @Override
    public void onNext(List<ByteBuffer> buffers) {
        for (ByteBuffer buffer : buffers) {
            size += buffer.remaining();
        }

        if (size <= BYTES_MAX) {
            all.onNext(buffers);
        } else {
            all.onError(new IOException("the response exceeds " + BYTES_MAX + " bytes"));
        }
    }

    @Override
    public void onError(Throwable error) {
        all.onError(error);
    }

    @Override
    public void onComplete() {
        all.onComplete();
    }
}

package xcron;

import java.io.IOException;
import java.net.http.HttpResponse;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Flow;
import java.util.concurrent.TimeUnit;

/** Reads a response body with a size limit and a deadline. The JDK's request timeout covers only the headers. */
final class BoundedBody implements HttpResponse.BodySubscriber<byte[]> {
    private static final int BYTES_MAX = 128 << 20;

    private final HttpResponse.BodySubscriber<byte[]> all = HttpResponse.BodySubscribers.ofByteArray();
    private final CompletionStage<byte[]> body;
    private long size;

    BoundedBody(long deadlineNanos) {
        body = all.getBody().toCompletableFuture().orTimeout(deadlineNanos - System.nanoTime(), TimeUnit.NANOSECONDS);
    }

    @Override
    public CompletionStage<byte[]> getBody() {
        return body;
    }

    @Override
    public void onSubscribe(Flow.Subscription given) {
        all.onSubscribe(given);
        body.whenComplete((bytes, error) -> {
            if (error != null) {
                given.cancel();
            }
        });
    }

    @Override
    public void onNext(List<ByteBuffer> buffers) {
        size += buffers.stream().mapToLong(ByteBuffer::remaining).sum();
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

package shop;

import java.io.Serializable;
import java.time.Duration;
import java.time.Instant;
import java.util.function.Consumer;
import org.redisson.Redisson;
import org.redisson.api.RScheduledExecutorService;
import org.redisson.api.WorkerOptions;
import org.redisson.config.Config;

/** Redisson's scheduled executor. Its delayed queue is not a peer, because that loses a job whose worker dies. */
final class RedissonQueue implements Queue {
    private static final int WORKERS = 64;
    /** The handler is static, because Redisson serializes each job. */
    private static volatile Consumer<Price> handler;

    public record Change(Price price) implements Runnable, Serializable {
        @Override
        public void run() {
            handler.accept(price);
        }
    }

    private final RScheduledExecutorService executor;

    RedissonQueue() {
        Config config = new Config();
        config.useSingleServer().setAddress("redis://127.0.0.1:" + System.getenv("REDIS_PORT"))
                .setConnectionPoolSize(256);
        executor = Redisson.create(config).getExecutorService("prices");
    }

    @Override
    public void create(Price price, Instant due) {
        executor.schedule(price.sku(), new Change(price), Duration.between(Instant.now(), due));
    }

    @Override
    public void serve(Consumer<Price> change) {
        handler = change;
        executor.registerWorkers(WorkerOptions.defaults().workers(WORKERS));
    }
}

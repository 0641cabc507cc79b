package shop;

import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.Collections;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;
import org.slf4j.LoggerFactory;

/**
 * A shop that changes prices through xcron's SDK, through its HTTP libraries alone, or through a job queue.
 *
 * <p>Usage: {@code shop PEER JOB COUNT CALLERS}, where PEER is xcron, xcron-batch, bare or db-scheduler.
 * <ul>
 * <li>The JOB {@code creates} prints how many prices CALLERS threads schedule per second.
 * <li>{@code sale} makes COUNT prices due in LEAD_S seconds, and prints the handler calls per second from that instant.
 * <li>{@code serve} serves the SDK's handler, which sleeps for HANDLER_MS, until SIGTERM.
 * </ul>
 */
public final class Shop {
    private static final int WARM_UP_RUNS_MAX = 1_000;
    /** xcron refuses a due time that has passed when the create arrives. */
    private static final int WARM_UP_LEAD_MS = 2_000;

    private Shop() { }

    public static void main(String[] arguments) throws Exception {
        // The threads of a server or a queue would keep a failed shop alive.
        Thread.currentThread().setUncaughtExceptionHandler((_, error) -> {
            error.printStackTrace();
            System.exit(1);
        });
        // SLF4J prints a notice for each thread that uses it while it starts.
        LoggerFactory.getILoggerFactory();

        int count = Integer.parseInt(arguments[2]);
        int callers = Integer.parseInt(arguments[3]);
        Queue queue = open(arguments[0]);

        switch (arguments[1]) {
            case "creates" -> System.out.println(creates(queue, count, callers));
            case "sale" -> System.out.println(sale(queue, count, callers));
            case "serve" -> serve(queue);
            default -> throw new IllegalArgumentException("there is no job " + arguments[1]);
        }
        System.exit(0);
    }

    private static Queue open(String peer) throws Exception {
        return switch (peer) {
            case "xcron" -> new SdkQueue(false);
            case "xcron-batch" -> new SdkQueue(true);
            case "bare" -> new BareQueue();
            case "db-scheduler" -> new DbSchedulerQueue();
            default -> throw new IllegalArgumentException("there is no peer " + peer);
        };
    }

    private static double creates(Queue queue, int count, int callers) throws Exception {
        Instant due = Instant.now().plus(Duration.ofHours(1)).truncatedTo(ChronoUnit.MILLIS);
        createAll(queue, "warm-", count / 4, callers, () -> due);

        Instant began = Instant.now();
        createAll(queue, "price-", count, callers, () -> due);
        return rateSince(began, count);
    }

    private static double sale(Queue queue, int count, int callers) throws Exception {
        Semaphore changed = new Semaphore(0);
        queue.serve(_ -> changed.release());

        // Bare creates are too slow for the lead time, and a sale does not measure them.
        Queue creator = queue instanceof BareQueue ? new SdkQueue(false) : queue;

        // Without a warm-up, the sale would mostly measure the loading and compiling of the handler's classes.
        int warmUp = Math.min(count / 4, WARM_UP_RUNS_MAX);
        createAll(creator, "warm-", warmUp, callers,
                () -> Instant.ofEpochMilli(System.currentTimeMillis() + WARM_UP_LEAD_MS));
        changed.acquire(warmUp);

        long leadMs = Math.round(Double.parseDouble(System.getenv("LEAD_S")) * 1_000);
        Instant due = Instant.ofEpochMilli(System.currentTimeMillis() + leadMs);
        createAll(creator, "price-", count, callers, () -> due);
        if (Instant.now().plusSeconds(1).isAfter(due)) {
            throw new IllegalStateException("the creates took too long: raise LEAD_S");
        }

        changed.acquire(count);
        return rateSince(due, count);
    }

    private static void serve(Queue queue) throws Exception {
        long pauseMs = Long.parseLong(System.getenv("HANDLER_MS"));
        queue.serve(_ -> {
            try {
                if (pauseMs > 0) {
                    Thread.sleep(pauseMs);
                }
            } catch (InterruptedException e) {
                throw new IllegalStateException(e);
            }
        });
        Thread.currentThread().join();
    }

    private static void createAll(Queue queue, String prefix, int count, int callers, Supplier<Instant> due)
            throws Exception {
        AtomicInteger numbers = new AtomicInteger();
        Callable<Void> caller = () -> {
            for (int number = numbers.incrementAndGet(); number <= count; number = numbers.incrementAndGet()) {
                queue.create(new Queue.Price(prefix + number, 999), due.get());
            }
            return null;
        };

        try (ExecutorService threads = Executors.newFixedThreadPool(callers)) {
            for (Future<Void> result : threads.invokeAll(Collections.nCopies(callers, caller))) {
                result.get();
            }
        }
    }

    private static double rateSince(Instant began, int count) {
        return count * 1e9 / Duration.between(began, Instant.now()).toNanos();
    }
}

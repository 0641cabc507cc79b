import java.time.Duration;
import java.util.Collections;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import xcron.Definition;
import xcron.Xcron;

/**
 * Prints the timers per second that concurrent threads create, and this process's CPU microseconds for each.
 * Usage: java Creates.java THREADS API
 */
final class Creates {
    private Creates() { }

    public static void main(String[] arguments) throws Exception {
        int threads = Integer.parseInt(arguments[0]);
        Xcron xcron = new Xcron(arguments[1]);
        // The first round gives the JIT compiler time to finish.
        measure(xcron, threads, Duration.ofSeconds(20));
        System.out.println(measure(xcron, threads, Duration.ofSeconds(5)));
    }

    private static String measure(Xcron xcron, int threads, Duration length) throws Exception {
        long began = System.nanoTime();
        long cpuBefore = cpuNanos();
        Definition timer = Definition.after(Duration.ofMinutes(30)).with("/callback/url", "http://127.0.0.1:9/");
        Callable<Integer> caller = () -> {
            int created = 0;
            for (; System.nanoTime() - began < length.toNanos(); created++) {
                String order = UUID.randomUUID().toString();
                xcron.create(order, timer.body(Map.of("order", order)));
            }
            return created;
        };
        ExecutorService pool = Executors.newFixedThreadPool(threads);
        try {
            long count = 0;
            for (Future<Integer> created : pool.invokeAll(Collections.nCopies(threads, caller))) {
                count += created.get();
            }
            return count * 1e9 / (System.nanoTime() - began) + " " + (cpuNanos() - cpuBefore) / 1e3 / count;
        } finally {
            pool.shutdown();
        }
    }

    private static long cpuNanos() {
        return ProcessHandle.current().info().totalCpuDuration().orElseThrow().toNanos();
    }
}

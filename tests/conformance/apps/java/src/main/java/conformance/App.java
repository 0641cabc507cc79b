package conformance;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;
import xcron.Definition;
import xcron.Run;
import xcron.Timer;
import xcron.Xcron;
import xcron.spring.XcronCallback;
import xcron.spring.XcronTimer;
import xcron.spring.XcronTimers;

/** The application of the conformance suite, on the Spring Boot starter. */
@SpringBootApplication
@RestController
public class App {
    private final Xcron xcron;
    private final XcronTimers timers;
    private final JdbcTemplate sql;
    private final TransactionTemplate transaction;

    App(Xcron xcron, XcronTimers timers, JdbcTemplate sql, TransactionTemplate transaction) {
        this.xcron = xcron;
        this.timers = timers;
        this.sql = sql;
        this.transaction = transaction;
    }

    public static void main(String[] arguments) {
        String url = System.getenv("DATABASE_URL").replace("root@", "");
        // The suite has one form of URL for MySQL and MariaDB, but each server has its own driver.
        if (System.getenv().getOrDefault("CONFORMANCE", "").endsWith("-mysql")) {
            // The suite's proxies read the statements.
            url += "?sslMode=DISABLED";
        } else {
            url = url.replace("mysql:", "mariadb:");
        }

        SpringApplication.run(App.class, "--server.address=127.0.0.1", "--server.port=${PORT}",
                "--spring.datasource.username=root", "--spring.datasource.url=jdbc:" + url.replace(":///", ":"),
                "--xcron.url=${APP_URL}", "--xcron.sign-with=shop", "--xcron.secret=${WEBHOOK_SECRET}",
                "--xcron.lease=3s", "--xcron.grace=3s", "--xcron.timers.reconcile-every=${RECONCILE_SECS:3}s",
                "--xcron.timers.concurrency=${TIMERS_CONCURRENCY:}", "--xcron.batch-concurrency=1",
                "--spring.datasource.hikari.maximum-pool-size=${POOL_SIZE:10}",
                "--spring.datasource.hikari.connection-timeout=" + (System.getenv("POOL_SIZE") == null ? 30000 : 2000));
    }

    @XcronCallback("work")
    ResponseEntity<?> work(Map<String, Object> order, Run run) {
        try {
            note("began", order);
            Thread.sleep((int) order.getOrDefault("ms", 0));
            while (order.get("gate") instanceof String gate && !Files.exists(Path.of(gate))) {
                if (order.containsKey("watch") && run.isCancelled()) {
                    return null;
                }
                Thread.sleep(20);
            }
            if ("raise".equals(order.get("fail"))) {
                throw new IOException("as ordered");
            }
            if ("respond".equals(order.get("fail"))) {
                return ResponseEntity.status(503).build();
            }
            note("done", order);
            return null;
        } catch (IOException | InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }

    @XcronCallback("job")
    ResponseEntity<?> job(Map<String, Object> order, Run run) {
        return work(order, run);
    }

    @XcronCallback("credit")
    @Transactional
    void credit(Map<String, Object> order) {
        work(order, null);
        effect(order.get("name"), "credited");
    }

    @XcronTimer("release")
    ResponseEntity<?> release(Timer timer, Map<String, Object> order) {
        effect(timer.key(), "released");
        return order == null ? null : work(order, null);
    }

    @XcronTimer("price")
    ResponseEntity<?> price(Timer timer, Map<String, Object> order) {
        effect(timer.key(), "priced");
        return order == null ? null : work(order, null);
    }

    @PostMapping("/create")
    String create(@RequestBody Map<String, Object> fields) {
        Definition task = Definition.after(Duration.ZERO);
        for (var field : fields.entrySet()) {
            task = task.with("/" + field.getKey(), field.getValue());
        }
        return xcron.create((String) fields.get("name"), task).id();
    }

    @PostMapping("/place")
    void place(@RequestBody Map<String, Object> order) {
        String name = (String) order.get("name");
        Definition when = order.get("at") instanceof String at ? Definition.at(Instant.parse(at))
                : order.get("after_ms") instanceof Integer ms ? Definition.after(Duration.ofMillis(ms)) : null;
        if (order.containsKey("loose")) {
            timers.schedule(name, "release", when);
        }
        transaction.executeWithoutResult(status -> {
            effect(name, "placed");
            if (when != null) {
                timers.schedule(name, (String) order.getOrDefault("handler", "release"), withOptions(when, order));
            }
            work(order, null);
        });
    }

    @PostMapping("/pay")
    @Transactional
    void pay(@RequestBody Map<String, Object> order) {
        if (timers.cancel((String) order.get("name"))) {
            effect(order.get("name"), "paid");
        }
        work(order, null);
    }

    @ExceptionHandler
    ResponseEntity<String> explain(RuntimeException error) {
        return ResponseEntity.status(500).body(error.toString());
    }

    private static Definition withOptions(Definition when, Map<String, Object> order) {
        Definition timer = when.body(order.get("then"))
                .with("/flow", order.get("flow"))
                .with("/retry", order.get("retry"));
        if (order.get("history_ms") instanceof Number ms) {
            timer = timer.history(Duration.ofMillis(ms.longValue()));
        }
        return order.get("overdue_after_ms") instanceof Integer ms ? timer.overdueAfter(Duration.ofMillis(ms)) : timer;
    }

    private void effect(Object name, String what) {
        sql.update("INSERT INTO effects VALUES (?, ?)", name, what);
    }

    private static void note(String event, Map<String, Object> order) throws IOException {
        String line = event + " " + order.get("name") + "\n";
        Files.writeString(Path.of(System.getenv("EVENTS")), line, StandardOpenOption.APPEND);
    }
}

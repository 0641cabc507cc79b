package shop;

import com.github.kagkarlsson.scheduler.Scheduler;
import com.github.kagkarlsson.scheduler.SchedulerClient;
import com.github.kagkarlsson.scheduler.task.TaskDescriptor;
import com.github.kagkarlsson.scheduler.task.helper.Tasks;
import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.time.Duration;
import java.time.Instant;
import java.util.function.Consumer;

/** db-scheduler on PostgreSQL, with the polling strategy that it recommends for a high throughput. */
final class DbSchedulerQueue implements Queue {
    private static final TaskDescriptor<Price> PRICE = TaskDescriptor.of("price", Price.class);
    private static final int THREADS = 32;
    private static final String SCHEMA = """
            CREATE TABLE IF NOT EXISTS scheduled_tasks (
                task_name text NOT NULL, task_instance text NOT NULL, task_data bytea,
                execution_time timestamptz NOT NULL, picked boolean NOT NULL, picked_by text,
                last_success timestamptz, last_failure timestamptz, consecutive_failures int,
                last_heartbeat timestamptz, version bigint NOT NULL, priority smallint,
                PRIMARY KEY (task_name, task_instance));
            CREATE INDEX IF NOT EXISTS execution_time_idx ON scheduled_tasks (execution_time);
            CREATE INDEX IF NOT EXISTS last_heartbeat_idx ON scheduled_tasks (last_heartbeat);
            TRUNCATE scheduled_tasks
            """;

    private final HikariDataSource database = new HikariDataSource();
    private final SchedulerClient client;

    DbSchedulerQueue() throws SQLException {
        database.setJdbcUrl("jdbc:postgresql://127.0.0.1:" + System.getenv("POSTGRES_PORT") + "/postgres?user=postgres");
        database.setMaximumPoolSize(THREADS + 2);
        try (Connection connection = database.getConnection(); Statement statement = connection.createStatement()) {
            statement.execute(SCHEMA);
        }
        client = SchedulerClient.Builder.create(database).build();
    }

    @Override
    public void create(Price price, Instant due) {
        if (!client.scheduleIfNotExists(PRICE.instance(price.sku()).data(price).scheduledTo(due))) {
            throw new IllegalStateException(price + " exists");
        }
    }

    @Override
    public void serve(Consumer<Price> change) {
        Scheduler.create(database, Tasks.oneTime(PRICE).execute((task, _) -> change.accept(task.getData())))
                .threads(THREADS)
                .pollUsingLockAndFetch(4, 20)
                .pollingInterval(Duration.ofMillis(50))
                .build()
                .start();
    }
}

package sharded;

import static org.assertj.core.api.Assertions.assertThat;

import com.zaxxer.hikari.HikariDataSource;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import xcron.Database;
import xcron.Definition;
import xcron.Timers;
import xcron.junit.TestNode;
import xcron.spring.XcronTimer;
import xcron.spring.XcronTimers;

/** Timers behind a routing data source. scripts/sdk-java.sh takes the class Regions from the SDK's README. */
@Timeout(300)
class RoutingTest {
    @EnableAutoConfiguration
    record Orders(JdbcTemplate sql, TransactionTemplate transaction, XcronTimers timers) {
        void place(long order) {
            transaction.executeWithoutResult(status -> {
                sql.update("INSERT INTO orders VALUES (?, 'unpaid')", order);
                timers.schedule("order-" + order, "release", Definition.after(Duration.ofHours(1)).body(order));
            });
        }

        @XcronTimer("release")
        void release(long order) {
            sql.update("UPDATE orders SET state = 'released' WHERE id = ?", order);
        }
    }

    @RegisterExtension final TestNode node = new TestNode("2100-01-01T00:00:00Z");
    ConfigurableApplicationContext context;
    Duration timeout = Duration.ofMinutes(1);
    DataSource eu;
    DataSource us;

    @BeforeEach
    void createDatabases(@TempDir Path folder) throws Exception {
        eu = new DriverManagerDataSource("jdbc:sqlite:" + folder.resolve("eu.db"));
        us = new DriverManagerDataSource("jdbc:sqlite:" + folder.resolve("us.db"));
        for (DataSource source : List.of(eu, us)) {
            Timers.offline(Database.of(source), Timers.Options.DEFAULT).createTable();
            new JdbcTemplate(source).execute("CREATE TABLE orders (id BIGINT, state TEXT)");
        }
    }

    @AfterEach
    void close() {
        Regions.CURRENT.remove();
        if (context != null) {
            context.close();
        }
    }

    DataSource routedBy(Supplier<String> key) {
        AbstractRoutingDataSource source = new AbstractRoutingDataSource() {
            @Override
            protected Object determineCurrentLookupKey() {
                return key.get();
            }
        };
        source.setTargetDataSources(Map.of("eu", eu, "us", us));
        source.setDefaultTargetDataSource(eu);
        source.afterPropertiesSet();
        return source;
    }

    Orders start(DataSource source, Class<?>... configurations) {
        List<String> settings = new ArrayList<>(
                List.of("--server.address=127.0.0.1", "--server.port=0", "--xcron.timers.timeout=" + timeout));
        node.configure((name, value) -> settings.add("--" + name + "=" + value.get()));

        context = new SpringApplicationBuilder(Orders.class).sources(configurations)
                .initializers((GenericApplicationContext beans) -> beans.registerBean(DataSource.class, () -> source))
                .run(settings.toArray(String[]::new));
        return context.getBean(Orders.class);
    }

    static List<String> states(DataSource source) {
        return new JdbcTemplate(source).queryForList("SELECT state FROM orders", String.class);
    }

    @Test
    void theCallbackOfAnUnlistedShardFails() throws Exception {
        Orders orders = start(routedBy(Regions.CURRENT::get));
        orders.timers().unwrap().reconcile();

        Regions.CURRENT.set("us");
        orders.place(1);

        assertThat(node.advance(Duration.ofHours(1))).extracting(TestNode.Attempt::status).containsOnly(500);
    }

    @Test
    void theRecipeReleasesOrdersInEveryShard() {
        Orders orders = start(routedBy(Regions.CURRENT::get), Regions.class);

        orders.place(1);
        Regions.CURRENT.set("us");
        orders.place(2);
        node.advance(Duration.ofHours(1));

        assertThat(states(eu)).containsExactly("released");
        assertThat(states(us)).containsExactly("released");
    }

    @Test
    void routingReadsToAReplicaNeedsNoRecipe() {
        Supplier<String> key = () -> TransactionSynchronizationManager.isCurrentTransactionReadOnly() ? "us" : "eu";

        start(new LazyConnectionDataSourceProxy(routedBy(key))).place(1);
        node.advance(Duration.ofHours(1));

        assertThat(states(eu)).containsExactly("released");
    }

    @Test
    void theCheckDoesNotDeadlockInAPoolOfOne() {
        HikariDataSource pool = new HikariDataSource();
        pool.setDataSource(eu);
        pool.setMaximumPoolSize(1);
        pool.setConnectionTimeout(Duration.ofHours(1).toMillis());
        timeout = Duration.ofMillis(200);

        start(pool).place(1);

        assertThat(states(eu)).containsExactly("unpaid");
    }
}

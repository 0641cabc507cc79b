package xcron.spring;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.support.JdbcTransactionManager;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

class TransactionDeadlineTest {
    private final List<String> steps = new ArrayList<>();
    private int timeoutMs;

    private void record(String step) {
        steps.add(step + " " + timeoutMs);
    }

    /** H2 has no network timeout, so this connection only remembers one. */
    private Connection connect() throws SQLException {
        Connection real = DriverManager.getConnection("jdbc:h2:mem:");
        InvocationHandler handler = (proxy, method, arguments) -> {
            String name = method.getName();
            if (name.equals("getNetworkTimeout")) {
                return timeoutMs;
            }
            if (name.equals("setNetworkTimeout")) {
                timeoutMs = (int) arguments[1];
            } else if (List.of("setAutoCommit", "commit", "close").contains(name)) {
                record(name);
            }
            return method.invoke(real, arguments);
        };
        Class<?>[] types = {Connection.class};
        return (Connection) Proxy.newProxyInstance(getClass().getClassLoader(), types, handler);
    }

    @Test
    void onlyTheManagersOwnStepsHaveADeadline() throws Exception {
        DataSource source = new DriverManagerDataSource() {
            @Override
            public Connection getConnection() throws SQLException {
                return connect();
            }
        };

        new SpringDatabase(source, new JdbcTransactionManager(source)).transaction(tx -> {
            record("handler");
            TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                @Override
                public void beforeCommit(boolean isReadOnly) {
                    record("beforeCommit");
                }

                @Override
                public void afterCommit() {
                    record("afterCommit");
                }
            });
            return null;
        });

        assertEquals(List.of("setAutoCommit 10000", "handler 0", "beforeCommit 0", "commit 10000", "afterCommit 0",
                "setAutoCommit 10000", "close 0"), steps);
    }
}

package xcron;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;

/** The supported databases, and how each handles locks. MariaDB counts as MySQL. */
enum Dialect {
    POSTGRESQL, MYSQL, SQLITE;

    private static final Map<String, Dialect> BY_PRODUCT =
            Map.of("PostgreSQL", POSTGRESQL, "MySQL", MYSQL, "MariaDB", MYSQL, "SQLite", SQLITE);

    static boolean isSupported(Connection tx) throws SQLException {
        return BY_PRODUCT.containsKey(tx.getMetaData().getDatabaseProductName());
    }

    static Dialect of(Connection tx) throws SQLException {
        String product = tx.getMetaData().getDatabaseProductName();
        if (!BY_PRODUCT.containsKey(product)) {
            throw new XcronException(
                    "timers and the SQL store need PostgreSQL, MySQL, MariaDB or SQLite, not " + product, null);
        }
        return BY_PRODUCT.get(product);
    }

    /** Runs a statement, and returns the first value of its result, or null. */
    static String execute(Connection tx, String sql) throws SQLException {
        try (Statement statement = tx.createStatement();
                ResultSet result = statement.execute(sql) ? statement.getResultSet() : null) {
            return result != null && result.next() ? result.getString(1) : null;
        }
    }

    /** Runs a query, and returns the values of its first row. NULL becomes an empty string. */
    static List<String> firstRow(Connection tx, String sql) throws SQLException {
        try (PreparedStatement statement = tx.prepareStatement(sql); ResultSet result = statement.executeQuery()) {
            result.next();

            List<String> values = new ArrayList<>();
            for (int column = 1; column <= result.getMetaData().getColumnCount(); column++) {
                values.add(Objects.toString(result.getString(column), ""));
            }
            return values;
        }
    }

    /** Whether the transaction has lost a deadlock or a serialization conflict. 1020 is MariaDB's code for one. */
    static boolean isConflict(SQLException e) {
        return "40001".equals(e.getSQLState()) || "40P01".equals(e.getSQLState()) || e.getErrorCode() == 1020;
    }

    boolean isLockTimeout(SQLException e) {
        return switch (this) {
            case POSTGRESQL -> "55P03".equals(e.getSQLState());
            case MYSQL -> e.getErrorCode() == 1205;
            case SQLITE -> e.getErrorCode() == 5;
        };
    }

    /** Limits each lock wait of the work to a second. SQLite keeps its busy timeout, because it has only one lock. */
    <T> T withShortLockWait(Connection tx, Database.Work<T> work) throws Exception {
        if (this == SQLITE) {
            return work.run(tx);
        }
        if (this == POSTGRESQL) {
            String before = execute(tx, "SHOW lock_timeout");
            execute(tx, "SET LOCAL lock_timeout = '1s'");
            // If the work throws, lock_timeout need not be reset here, because the rollback restores it.
            T result = work.run(tx);
            execute(tx, "SET LOCAL lock_timeout = '" + before + "'");
            return result;
        }
        String before = execute(tx, "SELECT @@innodb_lock_wait_timeout");
        execute(tx, "SET SESSION innodb_lock_wait_timeout = 1");
        try {
            return work.run(tx);
        } finally {
            execute(tx, "SET SESSION innodb_lock_wait_timeout = " + before);
        }
    }
}

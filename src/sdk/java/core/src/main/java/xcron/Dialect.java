package xcron;

import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.List;
import java.util.Map;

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
        String hinted = Deadline.withLockWaitHint(tx, sql);
        try (Statement statement = tx.createStatement();
                ResultSet result = Cancellation.around(tx, () -> statement.execute(hinted))
                        ? statement.getResultSet() : null) {
            return result != null && result.next() ? result.getString(1) : null;
        }
    }

    /** Whether the transaction has lost a deadlock or a serialization conflict. 1020 is MariaDB's code for one. */
    static boolean isConflict(SQLException e) {
        return "40001".equals(e.getSQLState()) || "40P01".equals(e.getSQLState()) || e.getErrorCode() == 1020;
    }

    boolean isLockTimeout(SQLException e) {
        return switch (this) {
            case POSTGRESQL -> "55P03".equals(e.getSQLState());
            case MYSQL -> e.getErrorCode() == 1205 || e.getErrorCode() == 3572;
            case SQLITE -> e.getErrorCode() == 5;
        };
    }

    /** Whether a table is missing or denied, and the transaction can still go on. */
    boolean isUnreadable(SQLException e) {
        return switch (this) {
            case POSTGRESQL -> false;
            case MYSQL -> List.of(1142, 1143, 1146).contains(e.getErrorCode());
            case SQLITE -> String.valueOf(e.getMessage()).contains("no such table");
        };
    }
}

package xcron;

import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.stream.Stream;

/**
 * The SQL statements for one table of the SDK. The first column is the key, {@code id}. The last, {@code
 * check_ms}, is when background work should next look at the row.
 */
final class Table<R extends Table.Row> {
    static final int PAGE_ROWS = 250;
    /** The advisory lock under which all SDKs create their tables on PostgreSQL. */
    private static final long CREATE_LOCK = 517_097_549_678L;
    private static final String ALWAYS = "1 = 1";

    interface Row {
        String id();

        /** Returns the values of all columns except the id, in column order. */
        List<Object> values();
    }

    interface Reader<R> {
        R read(ResultSet row) throws SQLException;
    }

    record Locked<R>(R row, boolean meetsCondition) { }

    private final String name;
    private final List<String> types;
    private final List<String> names;
    private final String columns;
    private final Reader<R> reader;

    Table(String name, String ownColumns, Reader<R> reader) {
        if (!name.matches("[a-z_][a-z0-9_]{0,49}")) {
            throw new IllegalArgumentException("a table's name has up to 50 of the characters a-z, 0-9 and _");
        }
        this.name = name;
        this.reader = reader;
        types = List.of((ownColumns + ", check_ms BIGINT").split(", "));
        names = types.stream().map(type -> type.split(" ")[0]).toList();
        columns = "id, " + String.join(", ", names);
    }

    String name() {
        return name;
    }

    /** Creates the table. Runs no DDL if it exists, because even {@code CREATE INDEX IF NOT EXISTS} blocks writers. */
    Void create(Connection tx) throws SQLException {
        if (exists(tx)) {
            return null;
        }
        if (Dialect.of(tx) == Dialect.POSTGRESQL) {
            Dialect.execute(tx, "SELECT pg_advisory_xact_lock(" + CREATE_LOCK + ")");
        }
        for (String statement : schema(tx)) {
            run(tx, statement, List.of());
        }
        return null;
    }

    private boolean exists(Connection tx) throws SQLException {
        return switch (Dialect.of(tx)) {
            case POSTGRESQL -> Dialect.execute(tx, "SELECT to_regclass('" + name + "')") != null;
            case MYSQL -> Dialect.execute(tx, "SELECT 1 FROM information_schema.tables "
                    + "WHERE table_schema = DATABASE() AND table_name = '" + name + "'") != null;
            // Skip the check in SQLite. It is not needed, because IF NOT EXISTS takes no write lock for an existing
            // table. It would also do harm: a transaction that has already read fails instead of waiting for the write
            // lock.
            case SQLITE -> false;
        };
    }

    /**
     * Returns the id for a marker: a row that a transaction writes before a handler and removes after it. A handler
     * may swallow an error that has rolled the transaction back, and then the marker is missing.
     */
    static String markerId(String token) {
        return "xcron-running-" + token;
    }

    Void removeMarker(Connection tx, String id) throws SQLException {
        try (PreparedStatement statement = prepare(tx, "DELETE FROM " + name + " WHERE id = ?")) {
            statement.setString(1, id);
            if (Cancellation.around(tx, statement::executeUpdate) == 0) {
                throw new XcronException(RollbackGuard.MESSAGE, null);
            }
            return null;
        } catch (SQLException e) {
            // The class 08 is a lost connection, which is not the handler's fault.
            if (String.valueOf(e.getSQLState()).startsWith("08")) {
                throw e;
            }
            throw new XcronException(RollbackGuard.MESSAGE, e);
        }
    }

    static void requireTransaction(Connection tx) throws SQLException {
        if (tx.getAutoCommit()) {
            throw new XcronException("the connection has no transaction, so this would not commit with your writes: "
                    + "use @Transactional, or turn auto-commit off", null);
        }
    }

    /**
     * Keeps a MySQL transaction on the primary. JDBC only turns auto-commit off, so a proxy may send reads to a replica
     * until the first write, even those with NOWAIT or SKIP LOCKED. This write locks nothing. START TRANSACTION would
     * commit an outer transaction, such as that of a test.
     */
    void stayOnPrimary(Connection tx) throws SQLException {
        if (Dialect.of(tx) == Dialect.MYSQL) {
            run(tx, "DELETE FROM " + name + " WHERE id IS NULL", List.of());
        }
    }

    /**
     * Locks and returns the stored row with the same id, inserting the given row if there is none. Waits for any other
     * transaction that is writing this id.
     */
    R lock(Connection tx, R row) throws SQLException {
        return lock(tx, row, ALWAYS).row;
    }

    /** Like {@link #lock(Connection, Row)}, and in PostgreSQL tests a condition in the same statement. */
    Locked<R> lock(Connection tx, R row, String postgresqlCondition) throws SQLException {
        requireTransaction(tx);
        List<Object> values = Stream.concat(Stream.of(row.id()), row.values().stream()).toList();
        String insert = "INSERT INTO " + name + " (" + columns + ") VALUES (" + markers(values) + ")";

        if (Dialect.of(tx) != Dialect.MYSQL) {
            String upsert = insert + " ON CONFLICT (id) DO UPDATE SET check_ms = " + name + ".check_ms";
            String condition = Dialect.of(tx) == Dialect.POSTGRESQL ? postgresqlCondition : ALWAYS;
            Reader<Locked<R>> both = result -> new Locked<>(reader.read(result), result.getBoolean(values.size() + 1));
            return run(tx, upsert + " RETURNING " + columns + ", " + condition, values, both).get(0);
        }

        run(tx, insert + " ON DUPLICATE KEY UPDATE check_ms = check_ms", values);
        // FOR UPDATE reads the latest row. A plain SELECT would read the transaction's snapshot, which may be outdated.
        return new Locked<>(read(tx, List.of(row.id()), " FOR UPDATE").get(0), true);
    }

    /** Fails in MySQL if another transaction has locked the row, or has inserted it and not yet committed. */
    List<R> lockAtOnce(Connection tx, String id) throws SQLException {
        return select(tx, "id = ? FOR UPDATE NOWAIT", List.of(id));
    }

    List<R> read(Connection tx, List<String> ids, String suffix) throws SQLException {
        return ids.isEmpty() ? List.of() : select(tx, "id IN (" + markers(ids) + ")" + suffix, ids);
    }

    /** Locks and returns the rows with these ids, skipping any that another transaction has locked. */
    List<R> tryLock(Connection tx, List<String> ids) throws SQLException {
        if (Dialect.of(tx) != Dialect.SQLITE) {
            return read(tx, ids, " FOR UPDATE SKIP LOCKED");
        }
        // SQLite has no row locks. This delete matches nothing, but takes the write lock of the whole database.
        delete(tx, "");
        return read(tx, ids, "");
    }

    List<R> due(Connection tx, long beforeMs) throws SQLException {
        return select(tx, "check_ms < ? ORDER BY check_ms LIMIT " + PAGE_ROWS, List.of(beforeMs));
    }

    void update(Connection tx, R row) throws SQLException {
        updateAll(tx, List.of(row));
    }

    /** Updates rows that the transaction has locked. A batch lets the driver save round trips. */
    void updateAll(Connection tx, List<R> rows) throws SQLException {
        String update = "UPDATE " + name + " SET " + String.join(" = ?, ", names) + " = ? WHERE id = ?";
        try (PreparedStatement statement = prepare(tx, update)) {
            for (R row : rows) {
                bind(statement, row.values());
                statement.setString(names.size() + 1, row.id());
                statement.addBatch();
            }
            Cancellation.around(tx, statement::executeBatch);
        }
    }

    /** Updates and returns the one matching row, unless another transaction has locked it. Needs PostgreSQL. */
    List<R> updateUnlocked(Connection tx, String assignments, String condition, List<?> values) throws SQLException {
        String unlocked = "SELECT id FROM " + name + " WHERE " + condition + " FOR UPDATE SKIP LOCKED";
        String update = "UPDATE " + name + " SET " + assignments + " WHERE id = (" + unlocked + ")";
        return run(tx, update + " RETURNING " + columns, values);
    }

    /** Like {@link #update}, but also changes the id of the row. */
    void replace(Connection tx, String id, R row) throws SQLException {
        List<?> values = Stream.of(List.of(row.id()), row.values(), List.of(id)).flatMap(List::stream).toList();
        run(tx, "UPDATE " + name + " SET id = ?, " + String.join(" = ?, ", names) + " = ? WHERE id = ?", values);
    }

    static List<String> ids(Collection<? extends Row> rows) {
        return rows.stream().map(Row::id).toList();
    }

    void delete(Connection tx, String id) throws SQLException {
        run(tx, "DELETE FROM " + name + " WHERE id = ?", List.of(id));
    }

    private List<R> select(Connection tx, String condition, List<?> values) throws SQLException {
        return run(tx, "SELECT " + columns + " FROM " + name + " WHERE " + condition, values);
    }

    private static String markers(List<?> values) {
        return String.join(", ", Collections.nCopies(values.size(), "?"));
    }

    private List<String> schema(Connection tx) throws SQLException {
        String create = "CREATE TABLE IF NOT EXISTS " + name + " (id VARCHAR(255) PRIMARY KEY, "
                + String.join(" NOT NULL, ", types) + " NOT NULL";
        return Dialect.of(tx) == Dialect.MYSQL
                ? List.of(create + ", INDEX " + name + "_check (check_ms)) ENGINE = InnoDB COLLATE = utf8mb4_bin")
                : List.of(create + ")", "CREATE INDEX IF NOT EXISTS " + name + "_check ON " + name + " (check_ms)");
    }

    private static PreparedStatement prepare(Connection tx, String sql) throws SQLException {
        return tx.prepareStatement(Deadline.withLockWaitHint(tx, sql));
    }

    private static void bind(PreparedStatement statement, List<?> values) throws SQLException {
        for (int index = 0; index < values.size(); index++) {
            statement.setObject(index + 1, values.get(index));
        }
    }

    private List<R> run(Connection tx, String sql, List<?> values) throws SQLException {
        return run(tx, sql, values, reader);
    }

    private <T> List<T> run(Connection tx, String sql, List<?> values, Reader<T> rowReader) throws SQLException {
        try (PreparedStatement statement = prepare(tx, sql)) {
            bind(statement, values);
            List<T> rows = new ArrayList<>();
            boolean hasResult = Cancellation.around(tx, statement::execute);
            try (ResultSet result = hasResult ? statement.getResultSet() : null) {
                while (result != null && result.next()) {
                    rows.add(rowReader.read(result));
                }
            }
            return rows;
        } catch (SQLException e) {
            if (!(e.getSQLState() + " " + e.getMessage()).matches("(?s)(42P01|42S0[24]|.*no such table).*")) {
                throw e;
            }
            String remedy = String.join(";\n", schema(tx));
            throw new XcronException("the table " + name + " is missing. Create it with:\n" + remedy + ";", e);
        }
    }
}

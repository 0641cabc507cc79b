package xcron;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.util.List;
import java.util.Map;

/**
 * Identifies the table of timers that a connection reaches, and records that identity in the database. See "The right
 * database" in doc/design/timers.md.
 */
final class Fingerprints {
    static final String SHARDS_REMEDY = "With shards or tenants, give each database its own Timers and URL. In Spring, "
            + "declare an XcronShards bean that lists every key of the routing data source";

    private static final String RUNS_REMEDY = "If the database has moved or has several writable servers, create the "
            + "table xcron_runs and grant access to it, so that reconcile can record each of its fingerprints";
    private static final String ROW_PREFIX = "xcron-database-";
    private static final long NEVER_MS = 253_402_300_799_000L;
    /** Asks whether pg_control_system() may be called, because a denied call would abort the user's transaction. */
    private static final String POSTGRESQL_SESSION = """
            SELECT current_database(),
              (SELECT nspname FROM pg_namespace
                WHERE oid = (SELECT relnamespace FROM pg_class WHERE oid = to_regclass('%s'))),
              has_function_privilege(to_regprocedure('pg_control_system()'), 'EXECUTE')::text,
              pg_postmaster_start_time()::text""";

    private final String table;
    /** PostgreSQL's system identifiers by the server's start time, which saves a second statement for each timer. */
    private final Map<String, String> systemIds = Cache.map();
    private final Warning unrecorded = new Warning();

    Fingerprints(String table) {
        this.table = table;
    }

    String read(Connection tx) throws SQLException {
        return digest(switch (Dialect.of(tx)) {
            case POSTGRESQL -> readPostgresql(tx);
            case MYSQL -> Dialect.firstRow(tx, "SELECT @@hostname, @@port, DATABASE()");
            // The first row describes `main`, and its third column is the file.
            case SQLITE -> List.of(Dialect.firstRow(tx, "PRAGMA database_list").get(2));
        });
    }

    boolean isInMemory(String fingerprint) {
        return fingerprint.equals(digest(List.of("")));
    }

    /** Throws the complaint and its remedies, unless the transaction's database has had the fingerprint. */
    void requireRecorded(Connection tx, String fingerprint, String complaint) {
        Exception cause = null;
        try {
            if (isRecorded(tx, fingerprint)) {
                return;
            }
        } catch (SQLException | XcronException e) {
            cause = e;
        }
        throw new XcronException(complaint + ". " + SHARDS_REMEDY + ". " + RUNS_REMEDY, cause);
    }

    /** Whether this database has had the fingerprint. After an error, the transaction remains usable. */
    private boolean isRecorded(Connection tx, String fingerprint) throws SQLException {
        Savepoint before = Dialect.of(tx) == Dialect.POSTGRESQL ? tx.setSavepoint() : null;
        try {
            return !SqlStore.TABLE.read(tx, List.of(ROW_PREFIX + fingerprint), "").isEmpty();
        } finally {
            if (before != null) {
                tx.rollback(before);
                tx.releaseSavepoint(before);
            }
        }
    }

    /** Records and returns the database's current fingerprint. */
    String recordCurrent(Database database) throws Exception {
        String fingerprint = database.transaction(this::read);
        SqlStore.Entry row = new SqlStore.Entry(ROW_PREFIX + fingerprint, "", 0, NEVER_MS);

        try {
            // These are two transactions, because in SQLite one that has read cannot wait for the write lock.
            if (!database.transaction(tx -> isRecorded(tx, fingerprint))) {
                database.transaction(tx -> SqlStore.TABLE.lock(tx, row));
            }
        } catch (SQLException | XcronException e) {
            warn(e);
        }
        return fingerprint;
    }

    /** Creates the table of recorded fingerprints. Timers also work without it, so a refusal is only logged. */
    void createTable(Database database) throws Exception {
        try {
            database.transaction(SqlStore.TABLE::create);
        } catch (SQLException e) {
            warn(e);
        }
    }

    private void warn(Exception cause) {
        unrecorded.log("the database's fingerprint cannot be recorded in xcron_runs, so the callbacks of cancelled "
                + "timers may fail after a failover or a restore: " + cause.getMessage());
    }

    private List<String> readPostgresql(Connection tx) throws SQLException {
        List<String> session = Dialect.firstRow(tx, POSTGRESQL_SESSION.formatted(table));
        String database = session.get(0);
        String schema = session.get(1);
        boolean mayReadSystemId = Boolean.parseBoolean(session.get(2));
        String startTime = session.get(3);

        String systemId = mayReadSystemId ? systemIds.get(startTime) : "";
        if (systemId == null) {
            systemId = readSystemId(tx);
            systemIds.put(startTime, systemId);
        }
        return List.of(systemId, database, schema);
    }

    /** Returns the system identifier, or nothing on a compatible server that declares the function but lacks it. */
    private static String readSystemId(Connection tx) throws SQLException {
        Savepoint before = tx.setSavepoint();
        try {
            return Dialect.execute(tx, "SELECT system_identifier FROM pg_control_system()");
        } catch (SQLException e) {
            tx.rollback(before);
            // The classes 0A and 42 mean "not supported" and "undefined or denied". Other errors may pass.
            if (!String.valueOf(e.getSQLState()).matches("(0A|42).*")) {
                throw e;
            }
            return "";
        } finally {
            tx.releaseSavepoint(before);
        }
    }

    private String digest(List<String> values) {
        return Texts.digest(String.join("\n", values) + "\n" + table);
    }
}

package xcron;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.ThreadLocalRandom;
import java.util.regex.Pattern;

/**
 * The form of stamps, and their rows in xcron_runs. A stamp is a random value that identifies a database's data. Stamps
 * sort by their time, and "" stands for none. See "The right database" in tests/conformance/protocol.md.
 */
final class StampRows {
    /** Whether PostgreSQL lets the stamps be read. It must be asked first, because an error aborts the transaction. */
    static final String ARE_READABLE = "has_table_privilege(to_regclass('xcron_runs'), 'SELECT')";

    private static final String PREFIX = "xcron-database-";
    private static final Pattern FORM = Pattern.compile("s[0-9]{22}");
    private static final Duration RETENTION = Duration.ofDays(90);
    /** Ends a day before the retention, to allow for clock skew. */
    private static final Duration CHECKED_FOR = RETENTION.minusDays(1);
    private static final String MISSING = "the timer was scheduled in another database, or in data that this copy "
            + "lacks. Point the application at the right database, and give each shard its own URL. If a restore has "
            + "lost the timer's order, run: xcron task delete --prefix timer- --health retrying";

    private StampRows() { }

    /** Returns a stamp that is newer than the given one, and not yet stored. */
    static String next(String newest) {
        long timeMs = Math.max(System.currentTimeMillis(), timeMs(newest) + 1);
        return String.format(Locale.ROOT, "s%013d%09d", timeMs, ThreadLocalRandom.current().nextInt(1_000_000_000));
    }

    static boolean isYoungerThan(String stamp, Duration age) {
        return timeMs(stamp) > System.currentTimeMillis() - age.toMillis();
    }

    private static long timeMs(String stamp) {
        return FORM.matcher(stamp).matches() ? Long.parseLong(stamp.substring(1, 14)) : 0;
    }

    static SqlStore.Entry row(String stamp) {
        return new SqlStore.Entry(PREFIX + stamp, "", 0, timeMs(stamp) + RETENTION.toMillis());
    }

    static String newest(Connection tx) throws SQLException {
        return greatestBetween(tx, "s", "t");
    }

    /** Takes no lock, because checkouts would then wait for each other. */
    private static String greatestBetween(Connection tx, String low, String high) throws SQLException {
        String id = Dialect.execute(tx,
                "SELECT MAX(id) FROM xcron_runs WHERE id > '" + PREFIX + low + "' AND id < '" + PREFIX + high + "'");
        return id == null || !id.startsWith(PREFIX) ? "" : id.substring(PREFIX.length());
    }

    static boolean has(Connection tx, String stamp) throws SQLException {
        return !SqlStore.TABLE.read(tx, List.of(PREFIX + stamp), "").isEmpty();
    }

    /** Like {@link #has} in MySQL, but opens no snapshot. It takes a gap lock if the stamp is missing. */
    static boolean hasByLocking(Connection tx, String stamp) throws SQLException {
        String id = PREFIX + stamp;
        return Dialect.execute(tx, "SELECT id FROM xcron_runs WHERE id = '" + id + "' LOCK IN SHARE MODE") != null;
    }

    /** Throws unless a callback without a row has reached the data in which its timer was scheduled. */
    static void require(Connection tx, String stamp) throws SQLException {
        // A stored task may have a digest even if its database has no table that records it.
        boolean isChecked = FORM.matcher(stamp).matches()
                ? isYoungerThan(stamp, CHECKED_FOR) : !stamp.isEmpty() && areReadable(tx);

        if (isChecked && !has(tx, stamp)) {
            throw new XcronException(MISSING, null);
        }
    }

    /** Whether the database has any of the hexadecimal digests that a stored task may carry in place of a stamp. */
    static boolean hasOldDigests(Connection tx) throws SQLException {
        return !greatestBetween(tx, "0", "g").isEmpty();
    }

    private static boolean areReadable(Connection tx) throws SQLException {
        Dialect dialect = Dialect.of(tx);
        if (dialect == Dialect.POSTGRESQL) {
            return Dialect.execute(tx, "SELECT 1 WHERE " + ARE_READABLE) != null;
        }

        try {
            newest(tx);
            return true;
        } catch (SQLException e) {
            if (dialect.isUnreadable(e)) {
                return false;
            }
            throw e;
        }
    }
}

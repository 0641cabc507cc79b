package xcron;

import java.io.IOException;
import java.lang.System.Logger.Level;
import java.lang.reflect.Field;
import java.net.Socket;
import java.sql.Connection;
import java.sql.SQLException;

/** Ends another thread's statement. JDBC is not enough for that, so this uses the drivers' own classes, if present. */
final class Drivers {
    private static final Class<?> POSTGRESQL = load("org.postgresql.PGConnection");
    private static final Class<?> MARIADB = load("org.mariadb.jdbc.Connection");

    private Drivers() { }

    private static Class<?> load(String name) {
        try {
            return Class.forName(name, false, Drivers.class.getClassLoader());
        } catch (ClassNotFoundException e) {
            return null;
        }
    }

    private static Connection unwrap(Connection tx, Class<?> type) throws SQLException {
        return type != null && tx.isWrapperFor(type) && tx.unwrap(type) instanceof Connection own ? own : null;
    }

    /** Returns the connection of PostgreSQL's driver behind any pool, or null for another driver. */
    static Connection postgresql(Connection tx) throws SQLException {
        return unwrap(tx, POSTGRESQL);
    }

    /** Sends a cancel request for a result of {@link #postgresql}, and waits for the server. Logs a failure. */
    static void cancelStatement(Connection postgresql) {
        try {
            POSTGRESQL.getMethod("cancelQuery").invoke(postgresql);
        } catch (ReflectiveOperationException e) {
            Background.LOG.log(Level.WARNING, "a statement that passed its deadline could not be cancelled", e);
        }
    }

    /** Closes the connection's socket without waiting for the server. Logs a failure. */
    static void cut(Connection tx) {
        try {
            if (tx.isClosed()) {
                return;
            }

            Connection mariadb = unwrap(tx, MARIADB);
            if (mariadb == null) {
                tx.abort(Runnable::run);
            } else {
                // MariaDB's abort would send KILL with the old server's thread id to the new server, where that id may
                // belong to another client. It would then wait for the blocked read.
                socketOf(mariadb).close();
            }
        } catch (SQLException | IOException | ReflectiveOperationException | RuntimeException e) {
            Background.LOG.log(Level.WARNING, "a database connection that passed its deadline could not be cut. Set "
                    + "the driver's socket timeout", e);
        }
    }

    private static Socket socketOf(Connection mariadb) throws ReflectiveOperationException {
        Object client = MARIADB.getMethod("getClient").invoke(mariadb);

        // With several hosts in its URL, the driver has a client that delegates to that of the current host.
        Field current = field(client, "currentClient");
        if (current != null) {
            client = current.get(client);
        }

        Field socket = field(client, "socket");
        if (socket == null) {
            throw new NoSuchFieldException("this version of MariaDB's driver keeps its socket elsewhere");
        }
        return (Socket) socket.get(client);
    }

    /** Returns an accessible field of the object's class or of a superclass, or null. */
    private static Field field(Object owner, String name) {
        for (Class<?> type = owner.getClass(); type != null; type = type.getSuperclass()) {
            for (Field field : type.getDeclaredFields()) {
                if (field.getName().equals(name)) {
                    field.setAccessible(true);
                    return field;
                }
            }
        }
        return null;
    }
}

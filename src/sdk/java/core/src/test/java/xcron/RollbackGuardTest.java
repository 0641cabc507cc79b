package xcron;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.sql.Savepoint;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

class RollbackGuardTest {
    Connection tx;

    @BeforeEach
    void open() throws SQLException {
        tx = DriverManager.getConnection("jdbc:sqlite::memory:");
        Dialect.execute(tx, "CREATE TABLE stock (id INTEGER PRIMARY KEY ON CONFLICT ROLLBACK)");
        tx.setAutoCommit(false);
    }

    @AfterEach
    void close() throws SQLException {
        tx.close();
    }

    void insertAndIgnoreErrors(int... ids) {
        for (int id : ids) {
            try {
                Dialect.execute(tx, "INSERT INTO stock VALUES (" + id + ")");
            } catch (SQLException e) {
                // This is the handler's mistake under test.
            }
        }
    }

    String stock() throws SQLException {
        return Dialect.execute(tx, "SELECT COALESCE(GROUP_CONCAT(id), '') FROM stock");
    }

    @Test
    void nothingCommitsAfterASwallowedRollback() throws Exception {
        assertThrows(XcronException.class, () -> RollbackGuard.run(tx, () -> insertAndIgnoreErrors(1, 1, 2, 3)));
        tx.rollback();

        assertEquals("", stock());
    }

    @Test
    void theConnectionHasTransactionsAgainAfterwards() throws Exception {
        assertThrows(XcronException.class, () -> RollbackGuard.run(tx, () -> insertAndIgnoreErrors(1, 1)));
        tx.rollback();

        insertAndIgnoreErrors(4);
        tx.rollback();
        RollbackGuard.run(tx, () -> insertAndIgnoreErrors(5));
        tx.commit();

        assertEquals("5", stock());
    }

    @Test
    void aHandlerMayRollBackToASavepoint() throws Exception {
        RollbackGuard.run(tx, () -> {
            Savepoint before = tx.setSavepoint();
            insertAndIgnoreErrors(1);
            tx.rollback(before);
            insertAndIgnoreErrors(2);
        });

        assertEquals("2", stock());
    }
}

package dedup.spring;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Savepoint;
import java.util.List;
import javax.sql.DataSource;
import org.springframework.jdbc.datasource.ConnectionHolder;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.support.ResourceTransactionManager;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** The transaction that the starter opens or joins, so that keys commit or roll back with the method's writes. */
final class KeyTransaction {
    private final MethodTransaction transaction;
    private final TransactionStatus status;
    private Connection connection;
    /** Set in a caller's transaction, which a failed statement would otherwise abort. */
    private Savepoint savepoint;

    KeyTransaction(MethodTransaction transaction) {
        this.transaction = transaction;
        status = transaction.begin();
    }

    /** Never borrows from the pool: on another connection, the key would commit without the method's writes. */
    static Connection boundConnection(PlatformTransactionManager manager) {
        if (manager instanceof ResourceTransactionManager resourceManager
                && resourceManager.getResourceFactory() instanceof DataSource dataSource
                && TransactionSynchronizationManager.getResource(dataSource) instanceof ConnectionHolder holder) {
            return holder.getConnection();
        }
        List<Connection> bound = TransactionSynchronizationManager.getResourceMap().values().stream()
                .filter(ConnectionHolder.class::isInstance)
                .map(holder -> ((ConnectionHolder) holder).getConnection())
                .toList();
        if (bound.size() == 1) return bound.get(0);
        throw Verdicts.misconfigured(
                "the INBOX and TRANSACTIONAL modes need a transaction with exactly one JDBC connection, but "
                        + manager.getClass().getSimpleName() + " has " + bound.size(),
                null);
    }

    /** The first call sets the point that {@link #undo} returns to. */
    Connection connection() throws SQLException {
        if (connection != null) return connection;
        connection = boundConnection(transaction.manager());
        if (connection.getAutoCommit()) {
            throw Verdicts.misconfigured("the transaction's connection is in auto-commit mode", null);
        }
        if (!status.isNewTransaction()) savepoint = connection.setSavepoint();
        return connection;
    }

    /** Takes back the starter's statements, and leaves a caller's transaction usable if possible. */
    void undo(Throwable cause) {
        try {
            if (savepoint != null) {
                connection.rollback(savepoint);
                connection.releaseSavepoint(savepoint);
                commit();
            }
        } catch (SQLException | RuntimeException error) {
            cause.addSuppressed(error);
        }
        rollBack(cause);
    }

    void commit() {
        transaction.manager().commit(status);
    }

    void rollBack(Throwable cause) {
        transaction.rollBack(status, cause);
    }

    boolean isRollbackOnly() {
        return status.isNewTransaction() && status.isRollbackOnly();
    }
}

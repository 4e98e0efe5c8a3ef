package dedup.spring;

import dedup.client.StoredResult;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.TransactionTemplate;

/** Verifies and prunes the inbox table of one transaction manager, outside the transactions of methods. */
final class Inbox {
    private static final Log LOG = LogFactory.getLog(Inbox.class);
    private static final int PRUNE_BATCH_ROWS = 500;

    private interface Statements<T> {
        T run(InboxTable table) throws SQLException;
    }

    private final TransactionTemplate transactions;
    private final Duration retention;
    private volatile boolean verified;
    private volatile boolean failed;

    Inbox(PlatformTransactionManager manager, Duration retention) {
        this.retention = retention;
        transactions = new TransactionTemplate(manager);
        transactions.setPropagationBehavior(TransactionDefinition.PROPAGATION_REQUIRES_NEW);
    }

    long pruneAtMs() {
        return System.currentTimeMillis() + retention.toMillis();
    }

    /** Tries each statement on a random key, because a table with the right columns can still accept a key twice. */
    private void verify() {
        InboxKey key = new InboxKey("", UUID.randomUUID().toString().replace("-", ""), 0, null);
        List<InboxKey> keys = List.of(key);
        boolean unique = inTransaction(
                true,
                table -> table.insert(keys, 1, pruneAtMs()) == 1
                        && table.insert(keys, 2, pruneAtMs()) == 0
                        && table.finish(key, 1, new StoredResult(null, null)));
        if (!unique) throw Verdicts.misconfigured("dedup_inbox needs key_id (16 bytes) as its primary key", null);
        boolean rolledBack = inTransaction(true, table -> {
            boolean absent = table.lock(keys).isEmpty();
            table.delete(keys);
            return absent;
        });
        if (!rolledBack) throw Verdicts.misconfigured("dedup_inbox ignores rollbacks; on MySQL, use InnoDB", null);
    }

    void noteFailure() {
        failed = true;
    }

    /** Verifies the table before its first use and after an error. Throws if it cannot be used. */
    void requireUsable() {
        // Inside a transaction, a second connection could exhaust the pool.
        if (verified && (!failed || MethodTransaction.isActive())) return;
        verify();
        verified = true;
        failed = false;
    }

    /** Tolerates an outage, after which the first call verifies the table. */
    void verifyAtStartup() {
        try {
            requireUsable();
        } catch (RuntimeException error) {
            RetryLaterException outage = DatabaseErrors.retryLater(error)
                    .filter(hold -> hold.reason() == RetryLaterException.Reason.UNAVAILABLE)
                    .orElseThrow(() -> new IllegalStateException(error.getMessage(), error.getCause()));
            LOG.warn("Cannot verify dedup_inbox yet: " + outage.getMessage());
        }
    }

    /** Deletes all rows past their retention, in short transactions. */
    void prune() {
        try {
            int rows = PRUNE_BATCH_ROWS;
            while (rows == PRUNE_BATCH_ROWS && !Thread.currentThread().isInterrupted()) {
                rows = inTransaction(false, table -> table.prune(System.currentTimeMillis(), PRUNE_BATCH_ROWS));
            }
        } catch (RuntimeException error) {
            if (!Thread.currentThread().isInterrupted()) LOG.warn("Cannot prune dedup_inbox: " + error.getMessage());
        }
    }

    private <T> T inTransaction(boolean rollBack, Statements<T> statements) {
        return transactions.execute(status -> {
            if (rollBack) status.setRollbackOnly();
            try {
                return statements.run(
                        new InboxTable(KeyTransaction.boundConnection(transactions.getTransactionManager())));
            } catch (SQLException error) {
                throw DatabaseErrors.ofInbox(error);
            }
        });
    }
}

package dedup.spring.transaction;

import dedup.client.StoredResult;
import dedup.spring.RetryLaterException;
import dedup.spring.verdict.Verdicts;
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
    private static final Log LOG = LogFactory.getLog("dedup.spring.Inbox");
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
        String id = UUID.randomUUID().toString().replace("-", "");
        List<InboxRow> rows = List.of(new InboxRow(id, 1, 0, null, pruneAtMs(), null));
        inTransaction(true, table -> {
            boolean isUnique = table.insert(rows) == 1 && table.insert(rows) == 0;
            table.storeResult(rows.getFirst(), new StoredResult(null, null));
            isUnique &= table.lock(List.of(id)).containsKey(id);
            if (isUnique) return null;
            table.delete(List.of(id));
            throw Verdicts.misconfigured("dedup_inbox needs key_id (16 bytes) as its primary key", null);
        });
        boolean survived = inTransaction(false, table -> {
            boolean exists = table.insert(rows) == 0;
            table.delete(List.of(id));
            // Every backup from now on has the identity that receipts refer to.
            table.insertIdentity();
            return exists;
        });
        // Under @DSTransactional, every table ignores rollbacks until that transaction ends.
        if (survived && !DynamicDataSource.isInTransaction()) {
            throw Verdicts.misconfigured("dedup_inbox ignores rollbacks; on MySQL, use InnoDB", null);
        }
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
            for (long offset : List.of(0L, InboxRow.STABLE_OFFSET)) {
                int rows = PRUNE_BATCH_ROWS;
                while (rows == PRUNE_BATCH_ROWS && !Thread.currentThread().isInterrupted()) {
                    rows = inTransaction(
                            false, table -> table.prune(offset, System.currentTimeMillis(), PRUNE_BATCH_ROWS));
                }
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

package dedup.spring.transaction;

import dedup.client.StoredResult;
import dedup.spring.RetryLaterException;
import dedup.spring.verdict.Verdicts;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.TransactionTemplate;

/** Verifies and prunes the inbox table of one transaction manager, outside the transactions of methods. */
final class Inbox {
    private static final Log LOG = LogFactory.getLog("dedup.spring.Inbox");
    private static final int PRUNE_BATCH_ROWS = 500;
    private static final int COMPLETED_ROWS_MAX = 100_000;

    private interface Statements<T> {
        T run(InboxTable table) throws SQLException;
    }

    private final TransactionTemplate transactions;
    private final Duration retention;
    private final BlockingQueue<InboxTable.RowVersion> completed = new LinkedBlockingQueue<>(COMPLETED_ROWS_MAX);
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

    /** Queues rows whose completions the service has. A row that does not fit stays until its window ends. */
    void noteCompleted(List<InboxTable.RowVersion> rows) {
        rows.forEach(completed::offer);
    }

    /** Lets the queued rows expire at the end of their retention, instead of the end of their window. */
    void confirm() {
        try {
            // Rows that arrive meanwhile wait for the next run, so that pruning gets its turn.
            for (int left = completed.size(); left > 0; left -= PRUNE_BATCH_ROWS) {
                List<InboxTable.RowVersion> rows = new ArrayList<>();
                completed.drainTo(rows, PRUNE_BATCH_ROWS);
                inTransaction(false, table -> {
                    table.confirm(rows);
                    return null;
                });
            }
        } catch (RuntimeException error) {
            if (!Thread.currentThread().isInterrupted()) {
                LOG.warn("Cannot confirm rows of dedup_inbox, which stay until their window ends: "
                        + error.getMessage());
            }
        }
    }

    /**
     * Deletes the rows that are past their retention and have expired, in short transactions. Any other row may be the
     * only proof of its work.
     */
    void prune() {
        // With a fixed time, a postponed row cannot become due again in this run.
        long nowMs = System.currentTimeMillis();
        try {
            for (long offset : List.of(0L, InboxRow.STABLE_OFFSET)) {
                int rows = PRUNE_BATCH_ROWS;
                while (rows == PRUNE_BATCH_ROWS && !Thread.currentThread().isInterrupted()) {
                    rows = inTransaction(false, table -> table.prune(offset, nowMs, pruneAtMs(), PRUNE_BATCH_ROWS));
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

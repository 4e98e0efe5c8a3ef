package dedup.spring;

import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.TransactionManager;

/** Detects a rollback without an exception, which happens when a method marks its own transaction rollback-only. */
enum RollbackWatcher implements TransactionExecutionListener {
    INSTANCE;

    /** The name of this thread's latest transaction, if it was rolled back. */
    private static final ThreadLocal<String> ROLLED_BACK = new ThreadLocal<>();

    static synchronized void watch(TransactionManager manager) {
        if (manager instanceof ConfigurableTransactionManager configurable
                && !configurable.getTransactionExecutionListeners().contains(INSTANCE)) {
            configurable.addListener(INSTANCE);
        }
    }

    static void reset() {
        ROLLED_BACK.remove();
    }

    static boolean sawRollbackOf(String transactionName) {
        return transactionName.equals(ROLLED_BACK.get());
    }

    @Override
    public void afterCommit(TransactionExecution transaction, Throwable failure) {
        reset();
    }

    @Override
    public void afterRollback(TransactionExecution transaction, Throwable failure) {
        ROLLED_BACK.set(transaction.getTransactionName());
    }
}

package dedup.spring.transaction;

import java.util.ArrayList;
import org.springframework.transaction.ConfigurableTransactionManager;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;
import org.springframework.transaction.TransactionManager;

/**
 * Sees what happens inside the {@code @Transactional} advice: a transaction that could not begin, so that the method
 * never started, and a rollback without an exception, when a method marks its own transaction rollback-only.
 */
public enum TransactionWatcher implements TransactionExecutionListener {
    INSTANCE;

    /** The name of this thread's latest transaction, if it was rolled back. */
    private static final ThreadLocal<String> ROLLED_BACK = new ThreadLocal<>();

    private record Begin(String transactionName, Throwable failure) {}

    /** This thread's first attempt to begin a transaction since the last reset. */
    private static final ThreadLocal<Begin> FIRST_BEGIN = new ThreadLocal<>();

    static void watch(TransactionManager manager) {
        addListener(manager, INSTANCE);
    }

    /** Replaces the collection, which the application may have made immutable. */
    static synchronized void addListener(Object manager, TransactionExecutionListener listener) {
        if (manager instanceof ConfigurableTransactionManager configurable
                && !configurable.getTransactionExecutionListeners().contains(listener)) {
            var listeners = new ArrayList<>(configurable.getTransactionExecutionListeners());
            listeners.add(listener);
            configurable.setTransactionExecutionListeners(listeners);
        }
    }

    public static void reset() {
        ROLLED_BACK.remove();
        FIRST_BEGIN.remove();
    }

    /** A nested call may have reset the watcher, so the result is good for one use. */
    static boolean takeFailedBeginOf(String transactionName, Throwable error) {
        Begin first = FIRST_BEGIN.get();
        FIRST_BEGIN.set(new Begin(null, null));
        return first != null && first.failure() == error && transactionName.equals(first.transactionName());
    }

    @Override
    public void afterBegin(TransactionExecution transaction, Throwable failure) {
        if (FIRST_BEGIN.get() == null) FIRST_BEGIN.set(new Begin(transaction.getTransactionName(), failure));
    }

    static boolean sawRollbackOf(String transactionName) {
        return transactionName.equals(ROLLED_BACK.get());
    }

    @Override
    public void afterCommit(TransactionExecution transaction, Throwable failure) {
        ROLLED_BACK.remove();
    }

    @Override
    public void afterRollback(TransactionExecution transaction, Throwable failure) {
        ROLLED_BACK.set(transaction.getTransactionName());
    }
}

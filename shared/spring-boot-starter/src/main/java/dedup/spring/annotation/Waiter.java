package dedup.spring.annotation;

import dedup.spring.RetryLaterException;
import dedup.spring.kafka.HeldRecordException;
import dedup.spring.kafka.KafkaSeekSupport;
import dedup.spring.transaction.DatabaseErrors;
import dedup.spring.transaction.DynamicDataSource;
import dedup.spring.transaction.MethodTransaction;
import dedup.spring.transaction.ThreadClaims;
import dedup.spring.verdict.Causes;
import dedup.spring.verdict.Verdicts;
import java.sql.SQLException;
import java.time.Duration;
import java.util.concurrent.ThreadLocalRandom;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Decides how a call waits for its next attempt. Listeners wait without a limit, because a container counts every
 * exception as a failed delivery, and drops or dead-letters the message after a few.
 */
record Waiter(Duration applicationWait, Shutdown shutdown, ListenerAnnotations annotations) {
    /** By default, waiting out a crashed worker's lease of 30 seconds does not count as a deadlock. */
    private static final int DEADLOCK_WAITS = 12;
    /** Nested methods take their keys in the order of the code, so they rarely deadlock. */
    private static final int NESTED_DEADLOCK_WAITS = 120;

    /**
     * Returns when the call should be attempted again, or throws.
     *
     * @param repeatable whether a redelivery would neither repeat nor undo what the call has done so far
     */
    void awaitRetry(RetryLaterException error, Duration waited, boolean repeatable) {
        CallStack stack = new CallStack();
        boolean seeksBack = stack.caller() == Caller.KAFKA
                && stack.reachesContainerDirectly()
                && KafkaSeekSupport.coversCurrentContainer();
        if (seeksBack && repeatable) throw new HeldRecordException(error);

        boolean deadlocked = mayBeDeadlocked(error, waited);
        if (deadlocked) yieldAfterRollback();
        // @DSTransactional would give every attempt the same broken connection.
        boolean needsRollback = MethodTransaction.isActive() && DatabaseErrors.needsNewTransaction(error)
                || DynamicDataSource.isInTransaction()
                        && Causes.find(error, SQLException.class).isPresent();
        if (deadlocked || needsRollback) {
            // Only a rollback can end this wait.
            throw seeksBack ? new HeldRecordException(error) : stack.caller().requeue(error);
        }

        if (stack.caller() != Caller.APPLICATION || annotations.isForeignListener()) {
            new ListenerWait(shutdown, stack, annotations).pause(error, Verdicts.delayMs(error));
            return;
        }
        long delayMs =
                Math.min(Verdicts.delayMs(error), applicationWait.minus(waited).toMillis());
        if (delayMs <= 0 || needsOperator(error) || !shutdown.sleep(delayMs)) throw error;
    }

    /** Two threads can each hold a key that the other waits for. The jitter lets one of them give up first. */
    private boolean mayBeDeadlocked(RetryLaterException error, Duration waited) {
        boolean inTransaction = ThreadClaims.anyAwaitsCommit() || MethodTransaction.holdsKeys();
        double limitMs = Math.max(applicationWait.toMillis(), Verdicts.DELAY_MS_MAX)
                * (inTransaction ? DEADLOCK_WAITS : NESTED_DEADLOCK_WAITS)
                * ThreadLocalRandom.current().nextDouble(2.0 / 3, 1);
        return error.reason() == RetryLaterException.Reason.IN_PROGRESS
                && waited.toMillis() > limitMs
                && (inTransaction || ThreadClaims.anyOpen());
    }

    /** Lets the other thread take the released keys before this one's message is redelivered. */
    private void yieldAfterRollback() {
        if (!MethodTransaction.isActive()) return;
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
            @Override
            public void afterCompletion(int status) {
                shutdown.sleep(2 * Verdicts.DELAY_MS_MAX);
            }
        });
    }

    private static boolean needsOperator(RetryLaterException error) {
        return error.reason() == RetryLaterException.Reason.IN_DOUBT
                || error.reason() == RetryLaterException.Reason.MISCONFIGURED;
    }
}

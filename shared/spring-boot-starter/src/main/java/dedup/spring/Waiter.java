package dedup.spring;

import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import org.springframework.context.SmartLifecycle;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/**
 * Decides how a call waits for its next attempt. Listeners wait without a limit, because a container counts every
 * exception as a failed delivery, and drops or dead-letters the message after a few.
 */
final class Waiter implements SmartLifecycle {
    private static final long DELAY_MS_MIN = 50;
    private static final long DELAY_MS_MAX = 1_000;
    /** By default, waiting out a crashed worker's lease of 30 seconds does not count as a deadlock. */
    private static final int DEADLOCK_WAITS = 12;

    private final Duration applicationWait;
    private volatile CountDownLatch stopped = new CountDownLatch(1);

    Waiter(Duration applicationWait) {
        this.applicationWait = applicationWait;
    }

    static long delayMs(RetryLaterException error) {
        return Math.max(DELAY_MS_MIN, Math.min(error.retryAfter().toMillis(), DELAY_MS_MAX));
    }

    /** Returns when the call should be attempted again, or throws the error. */
    void awaitRetry(RetryLaterException error, Duration waited) {
        if (MethodTransaction.isActive() && DatabaseErrors.needsNewTransaction(error)) throw error;
        if (mayBeDeadlocked(error, waited)) {
            yieldAfterRollback();
            throw error;
        }
        long delayMs = delayMs(error);
        Caller caller = Caller.current();
        if (caller == Caller.APPLICATION) {
            delayMs = Math.min(delayMs, applicationWait.minus(waited).toMillis());
            if (delayMs <= 0 || needsOperator(error)) throw error;
        }
        if (caller == Caller.KAFKA && KafkaContainers.takesMessageBack()) throw error;
        if (!sleep(delayMs)) throw error;
    }

    @Override
    public void start() {
        stopped = new CountDownLatch(1);
    }

    @Override
    public void stop() {
        stopped.countDown();
    }

    @Override
    public boolean isRunning() {
        return stopped.getCount() > 0;
    }

    /** Stops after the listener containers, which could otherwise still discard a message that stops waiting. */
    @Override
    public int getPhase() {
        return 0;
    }

    /** Two threads can each hold a key that the other waits for. The jitter lets one of them give up first. */
    private boolean mayBeDeadlocked(RetryLaterException error, Duration waited) {
        double limitMs = Math.max(applicationWait.toMillis(), DELAY_MS_MAX)
                * DEADLOCK_WAITS
                * ThreadLocalRandom.current().nextDouble(2.0 / 3, 1);
        return error.reason() == RetryLaterException.Reason.IN_PROGRESS
                && waited.toMillis() > limitMs
                && (ThreadClaims.anyOpen() || MethodTransaction.holdsKeys());
    }

    /** Lets the other thread take the released keys before this one's message is redelivered. */
    private void yieldAfterRollback() {
        if (!MethodTransaction.isActive()) return;
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
            @Override
            public void afterCompletion(int status) {
                sleep(2 * DELAY_MS_MAX);
            }
        });
    }

    /** Returns false if the application is stopping or the thread is interrupted. */
    private boolean sleep(long ms) {
        try {
            return !stopped.await(ms, TimeUnit.MILLISECONDS);
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
            return false;
        }
    }

    private static boolean needsOperator(RetryLaterException error) {
        return error.reason() == RetryLaterException.Reason.IN_DOUBT
                || error.reason() == RetryLaterException.Reason.MISCONFIGURED;
    }
}

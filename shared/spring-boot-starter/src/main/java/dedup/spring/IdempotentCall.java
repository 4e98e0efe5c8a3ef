package dedup.spring;

import dedup.client.FailedForGoodException;
import dedup.client.OpenClaims;
import dedup.client.StoredResult;
import dedup.spring.IdempotencyObserver.Outcome;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.OptionalInt;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.transaction.UnexpectedRollbackException;
import org.springframework.util.ClassUtils;

/**
 * One intercepted call. A single message is a batch of one. Messages are processed in order, usually in one slice. A
 * held message stops the batch. A rejected one is skipped and reported last, because some containers discard the whole
 * batch for it.
 */
final class IdempotentCall {
    private static final boolean HAS_KAFKA = ClassUtils.isPresent(
            "org.springframework.kafka.listener.BatchListenerFailedException", IdempotentCall.class.getClassLoader());

    private final IdempotentMethod method;
    private final ProxyMethodInvocation invocation;
    private final long startedNs = System.nanoTime();
    private Batch batch;
    private Object returnValue;
    /** Whether the current attempt has reached the method. */
    private boolean invoked;

    IdempotentCall(IdempotentMethod method, ProxyMethodInvocation invocation) {
        this.method = method;
        this.invocation = invocation;
    }

    Object execute() throws Exception {
        try {
            return processAll();
        } catch (Exception | Error error) {
            // RocketMQ interrupts its listeners at shutdown. If the flag is still set when one fails, the consumer
            // skips the message's retry and commits its offset.
            if (Thread.currentThread().isInterrupted() && Caller.current() == Caller.ROCKETMQ) Thread.interrupted();
            throw error;
        }
    }

    private Object processAll() throws Exception {
        while (batch == null || !batch.isFinished()) {
            invoked = false;
            try {
                if (batch == null) batch = new Batch(method, invocation.getArguments());
                processSlice(batch.nextSlice());
            } catch (Exception error) {
                RetryLaterException hold = asHold(error).orElseThrow(() -> error);
                method.reporter.retry(hold);
                method.waiter.awaitRetry(hold, Duration.ofNanos(System.nanoTime() - startedNs));
            }
        }
        batch.throwFirstFailure();
        return returnValue;
    }

    /** Only a listener repeats a method that has started, as its container would. */
    private Optional<RetryLaterException> asHold(Exception error) {
        if (invoked && Caller.current() == Caller.APPLICATION) return Optional.empty();
        if (OpenClaims.isLazyResult(error)) return Optional.of(Verdicts.misconfigured(error.getMessage(), error));
        Optional<RetryLaterException> hold = Causes.find(error, RetryLaterException.class);
        if (hold.isPresent()) return hold;
        if (invoked && DatabaseErrors.mayDependOnMessage(error)) return Optional.empty();
        hold = DatabaseErrors.retryLater(error);
        if (hold.isPresent()) method.transaction.noteDatabaseDown();
        return hold;
    }

    private void processSlice(List<Batch.Entry> slice) throws Exception {
        if (slice.isEmpty()) return;
        KeyStore.Attempt attempt = begin(slice);
        List<Verdict> verdicts = attempt.verdicts();
        List<Batch.Entry> fresh = new ArrayList<>();
        for (int position = 0; position < verdicts.size(); position++) {
            if (verdicts.get(position) instanceof Verdict.Run) fresh.add(slice.get(position));
        }
        int decided = verdicts.size();
        if (fresh.isEmpty()) {
            attempt.succeed(0, null);
        } else {
            decided = run(attempt, slice.subList(0, decided), fresh);
        }
        invoked = false;
        for (int position = 0; position < decided; position++) {
            settle(slice.get(position), verdicts.get(position));
        }
    }

    private KeyStore.Attempt begin(List<Batch.Entry> slice) {
        if (method.signature.isBatch()
                && method.mode() == Idempotent.Mode.CLAIM
                && method.transaction.commitsWithContainer()) {
            // One rejected record would abort the transaction, and repeat the others' effects on every redelivery.
            throw Verdicts.misconfigured(
                    "in a container with a Kafka transaction manager, batch = true needs TRANSACTIONAL mode or"
                            + " @Transactional(propagation = REQUIRES_NEW)",
                    null);
        }
        method.transaction.probeAfterOutage();
        long startNs = System.nanoTime();
        try {
            return method.store.begin(slice.stream().map(Batch.Entry::message).toList());
        } finally {
            method.reporter.checked(Duration.ofNanos(System.nanoTime() - startNs));
        }
    }

    private void settle(Batch.Entry entry, Verdict verdict) {
        if (verdict instanceof Verdict.Hold hold) {
            batch.hold(entry);
            throw hold.error();
        }
        batch.advancePast(entry);
        if (verdict instanceof Verdict.Reject reject) batch.reject(entry, reject.error());
        if (verdict instanceof Verdict.Skip skip) {
            try {
                returnValue = method.codec.decode(skip.result());
                method.reporter.outcome(Outcome.DUPLICATE, 1);
            } catch (MessageRejectedException unavailable) {
                batch.reject(entry, unavailable);
            }
        }
    }

    /** Calls the method and ends the attempt. Returns how many of the slice's verdicts still apply. */
    private int run(KeyStore.Attempt attempt, List<Batch.Entry> slice, List<Batch.Entry> fresh) throws Exception {
        List<Object[]> messages = fresh.stream().map(Batch.Entry::arguments).toList();
        invoked = true;
        RollbackWatcher.reset();
        try {
            returnValue = OpenClaims.finish(() -> proceed(messages));
        } catch (Exception error) {
            OptionalInt failed = HAS_KAFKA && method.signature.isBatch()
                    ? KafkaBatchFailures.position(error, messages)
                    : OptionalInt.empty();
            if (failed.isPresent() && asHold(error).isEmpty()) {
                return failAt(attempt, slice, fresh.get(failed.getAsInt()), error);
            }
            failAll(attempt, fresh.get(0), error);
            return slice.size();
        } catch (Error error) {
            attempt.fail(error);
            throw error;
        }
        if (method.transaction.wasRolledBack()) {
            attempt.fail(new UnexpectedRollbackException("the method marked its transaction as rollback-only"));
        } else {
            attempt.succeed(slice.size(), method.codec.encode(returnValue));
        }
        return slice.size();
    }

    private Object proceed(List<Object[]> messages) throws Exception {
        try {
            return invocation
                    .invocableClone(method.signature.join(invocation.getArguments(), messages))
                    .proceed();
        } catch (Exception | Error error) {
            throw error;
        } catch (Throwable other) {
            throw new IllegalStateException(other);
        }
    }

    private void failAll(KeyStore.Attempt attempt, Batch.Entry first, Exception error) throws Exception {
        // In a batch, the exception does not say which message failed.
        Optional<FailedForGoodException> permanent =
                method.signature.isBatch() ? Optional.empty() : Causes.find(error, FailedForGoodException.class);
        if (permanent.isEmpty()) {
            attempt.fail(error);
            throw error;
        }
        StoredResult result = permanent.get().result().orElse(null);
        attempt.failPermanently(result);
        String message = "key " + first.message().key() + " failed permanently: "
                + permanent.get().getMessage();
        batch.reject(
                first, new MessageRejectedException(MessageRejectedException.Reason.FAILED, message, result, error));
    }

    /**
     * Spring Kafka will commit the messages before the failed one. If their writes were rolled back, the next slice
     * runs them again.
     */
    private int failAt(KeyStore.Attempt attempt, List<Batch.Entry> slice, Batch.Entry failed, Exception error) {
        batch.endAt(failed, error);
        if (method.mode() == Idempotent.Mode.TRANSACTIONAL || method.transaction.rollsBackOn(error)) {
            attempt.fail(error);
            return 0;
        }
        attempt.succeed(slice.indexOf(failed), null);
        return slice.indexOf(failed);
    }
}

package dedup.spring.annotation;

import dedup.spring.MessageRejectedException;
import dedup.spring.transaction.RetryClaims;
import dedup.spring.verdict.Causes;
import dedup.spring.verdict.Message;
import java.util.function.Function;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.core.Ordered;

/**
 * One call of a method whose key commits with its writes. Retry advice runs inside this scope and outside the
 * transaction, so each retry has a transaction of its own. Its fallback never sees the starter's own exceptions, which
 * it could turn into an acknowledgment.
 */
public final class RetryScope {
    public static final int ATTEMPT_ORDER = Ordered.LOWEST_PRECEDENCE - 1;

    private static final String ATTRIBUTE = RetryScope.class.getName();

    public interface Call {
        Object run() throws Throwable;
    }

    private record Committed(Object[] arguments, Throwable error) {}

    /** Null once the call has returned. Advice may run the method later, on another thread. */
    private volatile Thread caller;

    private final RetryClaims claims = new RetryClaims(true);
    private final RetryMessages messages = new RetryMessages();

    private Committed committed;
    private Throwable ownError;
    private boolean carriesOwnError;
    /** The first rejection, if advice has called the method again since. */
    private Throwable earlierRejection;

    private volatile boolean markedRollbackOnly;

    /** Returns an inactive scope in claim mode. */
    public static RetryScope of(ProxyMethodInvocation invocation) {
        return invocation.getUserAttribute(ATTRIBUTE) instanceof RetryScope scope ? scope : new RetryScope();
    }

    /** Runs outside the retry advice. */
    public Object enclose(MethodInvocation invocation) throws Throwable {
        ((ProxyMethodInvocation) invocation).setUserAttribute(ATTRIBUTE, this);
        caller = Thread.currentThread();
        try {
            Object value = invocation.proceed();
            if (!carriesOwnError && earlierRejection == null) return value;
        } catch (Throwable error) {
            if (!carriesOwnError) throw error;
        } finally {
            caller = null;
            claims.endFailed();
        }
        throw carriesOwnError ? ownError : earlierRejection;
    }

    /** Runs inside the retry advice, which gets the codec's empty value instead of an exception of the starter. */
    public Object attempt(Object[] arguments, Call call, ResultCodec codec) throws Throwable {
        if (!isActive()) return call.run();
        if (carriesOwnError) {
            // As in a batch, later messages may overtake only a rejected one.
            if (Causes.find(ownError, MessageRejectedException.class).isEmpty()) throw ownError;
            if (earlierRejection == null) earlierRejection = ownError;
            carriesOwnError = false;
        }
        if (committed != null && RetryMessages.areSame(committed.arguments(), arguments)) throw committed.error();
        try {
            Object value = call.run();
            messages.endAttempt(false);
            return value;
        } catch (Throwable error) {
            carriesOwnError = error == ownError;
            messages.endAttempt(!carriesOwnError);
            if (carriesOwnError) return codec.nothing();
            throw error;
        }
    }

    Message read(int index, Object[] arguments, Function<Object[], Message> reader) {
        return isActive() ? messages.read(index, arguments, reader) : reader.apply(arguments);
    }

    RetryClaims claims() {
        return isActive() ? claims : new RetryClaims(false);
    }

    /** The key has committed despite this error. Retries get it again, instead of hiding it as duplicates. */
    void noteCommitted(Object[] arguments, Throwable error) {
        if (isActive()) committed = new Committed(arguments.clone(), error);
    }

    void noteOwnError(Throwable error) {
        if (isActive()) ownError = error;
    }

    public void noteRollbackOnly(boolean marked) {
        markedRollbackOnly = marked;
    }

    /** Whether the method has called {@code setRollbackOnly()} before it last returned. */
    boolean isMarkedRollbackOnly() {
        return markedRollbackOnly;
    }

    private boolean isActive() {
        return caller == Thread.currentThread();
    }
}

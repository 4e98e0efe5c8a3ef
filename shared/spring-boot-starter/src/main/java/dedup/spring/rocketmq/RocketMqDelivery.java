package dedup.spring.rocketmq;

import dedup.spring.MessageRejectedException;
import dedup.spring.verdict.Causes;

/** What the starter has done with the message that a RocketMQ container is delivering on this thread. */
public final class RocketMqDelivery implements AutoCloseable {
    private static final ThreadLocal<RocketMqDelivery> CURRENT = new ThreadLocal<>();

    private final boolean broadcast;
    private Throwable failure;

    RocketMqDelivery(boolean broadcast) {
        this.broadcast = broadcast;
        CURRENT.set(this);
    }

    /** A broadcast consumer drops a message after any throwable. */
    public static boolean isBroadcast() {
        return CURRENT.get() != null && CURRENT.get().broadcast;
    }

    /** The container catches the exception, and reports only that the delivery failed. */
    public static void noteFailure(Throwable error) {
        if (CURRENT.get() != null) CURRENT.get().failure = error;
    }

    /** Whether RocketMQ would drop the failed message, or retry it although no retry can succeed. */
    boolean needsDeadLetter() {
        return failure != null
                && (broadcast
                        || Causes.find(failure, MessageRejectedException.class).isPresent());
    }

    @Override
    public void close() {
        CURRENT.remove();
    }
}

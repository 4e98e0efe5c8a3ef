package dedup.spring.transaction;

import java.util.ArrayList;
import java.util.List;
import java.util.function.IntConsumer;
import org.springframework.transaction.support.TransactionSynchronization;

/**
 * Callbacks for the end of a listener container's Kafka transaction, which Spring's transaction synchronization does
 * not cover by default. If a claim completed before an abort, the records that its method sent would be lost.
 */
public final class ContainerTransaction {
    private static final ThreadLocal<List<IntConsumer>> CALLBACKS = new ThreadLocal<>();

    private ContainerTransaction() {}

    public static void begin() {
        CALLBACKS.set(new ArrayList<>());
    }

    public static boolean isActive() {
        return CALLBACKS.get() != null;
    }

    /** @param callback receives a status of {@link TransactionSynchronization} */
    static void afterCompletion(IntConsumer callback) {
        CALLBACKS.get().add(callback);
    }

    public static void end(int status) {
        List<IntConsumer> callbacks = CALLBACKS.get();
        CALLBACKS.remove();
        if (callbacks != null) callbacks.forEach(callback -> callback.accept(status));
    }
}

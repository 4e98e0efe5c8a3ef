package dedup.spring.verdict;

import dedup.spring.MessageRejectedException;
import java.util.ArrayList;
import java.util.List;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.function.IntFunction;
import org.springframework.aop.ProxyMethodInvocation;

/**
 * Finds out which messages of a container's batch were rejected, and has all the others processed.
 *
 * @param rejections by position in the batch
 * @param failure the listener's own failure, or null if every other message was processed
 * @param handedBack whether the listener has asked for the redelivery of a part of the batch
 */
public record BatchRejections(
        SortedMap<Integer, MessageRejectedException> rejections, RuntimeException failure, boolean handedBack) {
    /** Names the position of the message at which the listener failed, if its container understands that. */
    public interface Positions {
        RuntimeException at(int index, RuntimeException failure);
    }

    /**
     * An annotated listener reports its rejections. If the listener calls an annotated service instead, its first
     * rejection ends the batch, so each message is delivered again by itself. The service skips those it has finished.
     *
     * @param invocation a call whose first argument is the batch
     * @param arguments returns the arguments for a call with one message
     * @throws RuntimeException the error, if it is no rejection
     */
    public static BatchRejections after(
            RuntimeException error,
            ProxyMethodInvocation invocation,
            int size,
            IntFunction<Object[]> arguments,
            Positions positions)
            throws Throwable {
        MessageRejectedException first =
                Causes.find(error, MessageRejectedException.class).orElseThrow(() -> error);
        RejectedMessages reported = RejectedMessages.of(error, size).orElse(null);
        if (reported != null) return new BatchRejections(reported.rejections, reported.failure, reported.handedBack);

        SortedMap<Integer, MessageRejectedException> rejections = new TreeMap<>();
        if (size == 1) rejections.put(0, first);
        for (int index = 0; size > 1 && index < size; index++) {
            try {
                invocation.invocableClone(arguments.apply(index)).proceed();
            } catch (RuntimeException failure) {
                MessageRejectedException rejection =
                        Causes.find(failure, MessageRejectedException.class).orElse(null);
                if (rejection == null) return new BatchRejections(rejections, positions.at(index, failure), false);
                rejections.put(index, rejection);
            }
        }
        return new BatchRejections(rejections, null, false);
    }

    /** Whether a service's rejection has ended the listener, which may have left other messages unprocessed. */
    public static boolean interrupts(Throwable error, int size) {
        return size > 1
                && Causes.find(error, MessageRejectedException.class).isPresent()
                && RejectedMessages.of(error, size).isEmpty();
    }

    /** Returns the call's arguments with a batch of one. Listener adapters change the list that they get. */
    public static Object[] withOnly(Object message, ProxyMethodInvocation invocation) {
        Object[] arguments = invocation.getArguments().clone();
        arguments[0] = new ArrayList<>(List.of(message));
        return arguments;
    }
}

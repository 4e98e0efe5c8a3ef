package dedup.spring.annotation;

import dedup.spring.Idempotent;
import dedup.spring.verdict.Verdicts;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Future;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.springframework.core.KotlinDetector;
import org.springframework.util.Assert;

/** Validates a method's signature, and converts between a batch's arguments and its messages. */
final class Signature {
    private final boolean takesAckHandle;

    /** The positions of the lists that hold a batch. Empty for a method that takes one message. */
    private final int[] lists;

    Signature(Method method, Idempotent annotation, boolean isListener) {
        Assert.isTrue(
                (method.getModifiers() & (Modifier.PRIVATE | Modifier.STATIC | Modifier.FINAL)) == 0,
                "Spring cannot intercept a private, static or final method");
        Class<?>[] parameters = method.getParameterTypes();
        takesAckHandle = Stream.of(parameters).anyMatch(AckHandle::isParameterType);
        // In another method, the handle could stand for a whole batch of which this is one message.
        Assert.isTrue(
                isListener || !takesAckHandle,
                "only a @KafkaListener or @RabbitListener method can take an Acknowledgment or a Channel;"
                        + " annotate the listener, or acknowledge there after this method returns");
        validateReturnType(method, annotation.mode());

        lists = IntStream.range(0, parameters.length)
                .filter(position -> annotation.batch() && parameters[position] == List.class)
                .toArray();
        if (annotation.batch()) {
            Assert.isTrue(lists.length > 0, "batch = true needs a List parameter");
            Assert.isTrue(method.getReturnType() == void.class, "batch = true needs a void method");
        }
    }

    static boolean isFuture(Class<?> type) {
        return Future.class.isAssignableFrom(type) || CompletionStage.class.isAssignableFrom(type);
    }

    boolean takesAckHandle() {
        return takesAckHandle;
    }

    boolean isBatch() {
        return lists.length > 0;
    }

    /** Returns the arguments of each message. */
    List<Object[]> split(Object[] arguments) {
        if (!isBatch()) return List.<Object[]>of(arguments);
        List<Object[]> messages = new ArrayList<>();
        for (int position : lists) {
            // An optional header list is null if no message has the header.
            if (!(arguments[position] instanceof List<?> elements)) continue;
            if (messages.isEmpty()) elements.forEach(element -> messages.add(arguments.clone()));
            int index = 0;
            for (Object element : elements) {
                if (index < messages.size()) messages.get(index++)[position] = element;
            }
        }
        for (int position : lists) {
            if (arguments[position] instanceof List<?> elements && elements.size() != messages.size()) {
                throw Verdicts.misconfigured("with batch = true, all List arguments must have the same size", null);
            }
        }
        return messages;
    }

    /** Returns the arguments for a call with only these messages. */
    Object[] join(Object[] arguments, List<Object[]> messages) {
        Object[] joined = arguments.clone();
        for (int position : lists) {
            if (arguments[position] == null) continue;
            List<Object> elements = new ArrayList<>(messages.size());
            messages.forEach(message -> elements.add(message[position]));
            joined[position] = elements;
        }
        return joined;
    }

    private static void validateReturnType(Method method, Idempotent.Mode mode) {
        Class<?> type = method.getReturnType();
        if (isFuture(type)) {
            Assert.isTrue(mode == Idempotent.Mode.CLAIM, "a future's work cannot be part of the transaction");
            Assert.isTrue(type.isAssignableFrom(CompletableFuture.class), "return the future as a CompletableFuture");
            return;
        }
        boolean lazy = KotlinDetector.isSuspendingFunction(method) || Results.isLazy(type);
        Assert.isTrue(!lazy, "the method must finish its work before it returns, but its result is lazy or reactive");
    }
}

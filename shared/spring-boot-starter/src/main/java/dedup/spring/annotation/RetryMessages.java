package dedup.spring.annotation;

import dedup.spring.verdict.Message;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.function.Function;
import java.util.stream.IntStream;

/**
 * Gives a retry the messages of the attempt that failed, because the method may have changed their objects. Other
 * advice may call the method again for other messages, with the same objects or without.
 */
final class RetryMessages {
    private record Reading(Object[] arguments, Function<Object[], Message> reader, Message message) {}

    /** @param keyAfterwards if the key differs from this at the next attempt, the advice has changed it */
    private record Failed(Reading reading, String keyAfterwards) {}

    private final Map<Integer, Reading> current = new HashMap<>();
    private final Map<Integer, Failed> failed = new HashMap<>();

    Message read(int index, Object[] arguments, Function<Object[], Message> reader) {
        Failed earlier = failed.get(index);
        boolean isRetry = earlier != null
                && areSame(earlier.reading().arguments(), arguments)
                && Objects.equals(earlier.keyAfterwards(), keyNow(earlier.reading()));
        Message message = isRetry ? earlier.reading().message() : reader.apply(arguments);
        current.put(index, new Reading(arguments.clone(), reader, message));
        return message;
    }

    void endAttempt(boolean hasFailed) {
        failed.clear();
        if (hasFailed) current.forEach((index, reading) -> failed.put(index, new Failed(reading, keyNow(reading))));
        current.clear();
    }

    static boolean areSame(Object[] arguments, Object[] others) {
        return IntStream.range(0, arguments.length).allMatch(index -> arguments[index] == others[index]);
    }

    /** Returns null if the message no longer has a readable key. */
    private static String keyNow(Reading reading) {
        try {
            Message message = reading.reader().apply(reading.arguments());
            return message == null ? null : message.key();
        } catch (RuntimeException unreadable) {
            return null;
        }
    }
}

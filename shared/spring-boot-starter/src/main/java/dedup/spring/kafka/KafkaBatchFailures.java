package dedup.spring.kafka;

import dedup.spring.verdict.Causes;
import java.util.List;
import java.util.OptionalInt;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.kafka.listener.BatchListenerFailedException;

/** Reads and creates the exception that names one failed record. Spring Kafka commits all records before it. */
public final class KafkaBatchFailures {
    private KafkaBatchFailures() {}

    /** Returns the position of the message that the error names, among those that the method received. */
    public static OptionalInt position(Throwable error, List<Object[]> messages) {
        BatchListenerFailedException failure =
                Causes.find(error, BatchListenerFailedException.class).orElse(null);
        if (failure == null) return OptionalInt.empty();
        ConsumerRecord<?, ?> record = failure.getRecord();
        return IntStream.range(0, messages.size())
                .filter(position -> record == null
                        ? position == failure.getIndex()
                        : Stream.of(messages.get(position)).anyMatch(argument -> argument == record))
                .findFirst();
    }

    /** Returns the message's own failure, if the error only adds a position to it. */
    public static Throwable unwrap(Throwable error) {
        boolean wraps = error.getClass() == BatchListenerFailedException.class && error.getSuppressed().length == 0;
        return wraps && error.getCause() != null ? error.getCause() : error;
    }

    /** @param index the message's position in the unfiltered batch */
    public static RuntimeException at(int index, Object[] message, Throwable cause) {
        // A record is exact even if a RecordFilterStrategy has shifted the positions.
        for (Object argument : message) {
            if (argument instanceof ConsumerRecord<?, ?> record) {
                return new BatchListenerFailedException(String.valueOf(cause.getMessage()), cause, record);
            }
        }
        return new BatchListenerFailedException(String.valueOf(cause.getMessage()), cause, index);
    }
}

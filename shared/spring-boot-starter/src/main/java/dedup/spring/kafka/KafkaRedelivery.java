package dedup.spring.kafka;

import dedup.spring.RetryLaterException;
import dedup.spring.verdict.Causes;
import dedup.spring.verdict.Verdicts;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.InterruptException;
import org.apache.kafka.common.errors.WakeupException;
import org.springframework.kafka.listener.MessageListenerContainer;

/** Seeks back to held records, and pauses their partitions until the next attempt. */
final class KafkaRedelivery {
    private KafkaRedelivery() {}

    static Optional<RetryLaterException> findHold(Throwable error) {
        return Causes.find(error, HeldRecordException.class).map(HeldRecordException::reason);
    }

    /** Holds the first record. The others are the unprocessed rest of its poll. */
    static void holdFirst(
            RetryLaterException hold, List<? extends ConsumerRecord<?, ?>> records, Consumer<?, ?> consumer) {
        seekBack(records, consumer);
        pause(Set.of(partition(records.get(0))), hold);
    }

    static void holdAll(RetryLaterException hold, ConsumerRecords<?, ?> records, Consumer<?, ?> consumer) {
        seekBack(records, consumer);
        pause(records.partitions(), hold);
    }

    /** Stays in the group until the next attempt. Returns false if the records have to be redelivered instead. */
    static boolean pollWhilePaused(RetryLaterException hold, ConsumerRecords<?, ?> records, Consumer<?, ?> consumer) {
        if (!consumer.paused().containsAll(consumer.assignment())) return false;
        try {
            // A rebalance can add partitions that are not paused.
            seekBack(consumer.poll(Duration.ofMillis(Verdicts.delayMs(hold))), consumer);
        } catch (WakeupException | InterruptException stopping) {
            return false;
        }
        return consumer.assignment().containsAll(records.partitions());
    }

    private static void seekBack(Iterable<? extends ConsumerRecord<?, ?>> records, Consumer<?, ?> consumer) {
        Map<TopicPartition, Long> firstOffsets = new HashMap<>();
        records.forEach(record -> firstOffsets.putIfAbsent(partition(record), record.offset()));
        firstOffsets.keySet().retainAll(consumer.assignment());
        firstOffsets.forEach(consumer::seek);
    }

    private static void pause(Set<TopicPartition> partitions, RetryLaterException hold) {
        // The parent container's methods take a lock that is held during shutdown, so use this thread's own.
        MessageListenerContainer container = KafkaContainers.current();
        for (TopicPartition partition : partitions) {
            if (container == null || container.isPartitionPauseRequested(partition)) continue;
            container.pausePartition(partition);
            CompletableFuture.delayedExecutor(Verdicts.delayMs(hold), TimeUnit.MILLISECONDS, Runnable::run)
                    .execute(() -> container.resumePartition(partition));
        }
    }

    private static TopicPartition partition(ConsumerRecord<?, ?> record) {
        return new TopicPartition(record.topic(), record.partition());
    }
}

package dedup.relay;

import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Consumer;
import org.apache.kafka.clients.consumer.CloseOptions;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.OffsetAndTimestamp;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TimeoutException;

/**
 * Reads committed offsets and records with a consumer that never joins the group.
 *
 * <p>The relaying consumer must not fetch committed offsets itself. It would remember the leader epoch in an offset of
 * a deleted topic, and then ignore the recreated topic's leader as outdated.
 */
final class Inspector implements AutoCloseable {
    private static final int SCAN_RECORDS_MAX = 50_000;
    private static final long SCAN_BYTES_MAX = 256 << 20;
    private static final Duration SCAN_TIMEOUT = Duration.ofMinutes(5);
    private static final Duration POLL = Duration.ofMillis(100);

    private final KafkaConsumer<byte[], byte[]> consumer;

    Inspector(KafkaSettings kafka) {
        consumer = new KafkaConsumer<>(kafka.inspector());
    }

    /** Waits for open transactions to end. A partition without an offset maps to null. */
    Map<TopicPartition, OffsetAndMetadata> committed(Collection<TopicPartition> partitions) {
        return consumer.committed(Set.copyOf(partitions));
    }

    long start(TopicPartition partition) {
        return consumer.beginningOffsets(List.of(partition)).get(partition);
    }

    long end(TopicPartition partition) {
        return consumer.endOffsets(List.of(partition)).get(partition);
    }

    /**
     * Visits the committed records, starting at the first with at least this timestamp.
     *
     * @return false if the partition is too large to visit them all
     */
    boolean scan(TopicPartition partition, long sinceMs, Consumer<ConsumerRecord<byte[], byte[]>> visitor) {
        consumer.assign(List.of(partition));
        OffsetAndTimestamp first =
                consumer.offsetsForTimes(Map.of(partition, sinceMs)).get(partition);
        if (first == null) {
            return true;
        }
        consumer.seek(partition, first.offset());
        long end = end(partition);
        long deadline = System.nanoTime() + SCAN_TIMEOUT.toNanos();
        long records = 0;
        long bytes = 0;
        while (consumer.position(partition) < end) {
            if (records >= SCAN_RECORDS_MAX || bytes >= SCAN_BYTES_MAX) {
                return false;
            }
            if (System.nanoTime() - deadline > 0) {
                throw new TimeoutException("reading " + partition + " timed out");
            }
            for (ConsumerRecord<byte[], byte[]> record : consumer.poll(POLL)) {
                visitor.accept(record);
                records++;
                bytes += record.serializedKeySize() + record.serializedValueSize();
            }
        }
        return true;
    }

    @Override
    public void close() {
        consumer.close(CloseOptions.timeout(Duration.ZERO));
    }
}

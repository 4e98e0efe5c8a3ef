package dedup.relay;

import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.OffsetOutOfRangeException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;

/** Decides where reading starts. */
final class SourceOffsets {
    private static final String TAG_PREFIX = "topic-id=";

    private SourceOffsets() {}

    /** Kafka stores offsets by topic name, so a late commit can attach an old offset to a recreated topic. */
    static String tag(Uuid topicId) {
        return TAG_PREFIX + topicId;
    }

    /** Rewinds the partitions that have no committed offset for this topic. Waits for open transactions to end. */
    static void seek(Consumer<?, ?> consumer, Collection<TopicPartition> partitions, Uuid topicId) {
        Map<TopicPartition, OffsetAndMetadata> committed = consumer.committed(Set.copyOf(partitions));
        for (TopicPartition partition : partitions) {
            OffsetAndMetadata offset = committed.get(partition);
            // An offset that an operator has set has no tag.
            if (offset == null
                    || (offset.metadata().startsWith(TAG_PREFIX)
                            && !offset.metadata().equals(tag(topicId)))) {
                consumer.seekToBeginning(List.of(partition));
            } else {
                consumer.seek(partition, offset);
            }
        }
    }

    static FatalException outOfRange(OffsetOutOfRangeException error, String consumerGroup) {
        Map.Entry<TopicPartition, Long> first =
                error.offsetOutOfRangePartitions().entrySet().iterator().next();
        return new FatalException(
                "%s is out of range, so records may have been deleted before they were relayed. "
                        + "To continue, reset this partition's offset in the consumer group %s with kafka-consumer-groups.sh.",
                Pending.origin(first.getKey().topic(), first.getKey().partition(), first.getValue()), consumerGroup);
    }
}

package dedup.relay;

import java.util.List;
import java.util.Map;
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

    /** Moves to the committed offset. Without one for this topic, moves to the beginning and returns false. */
    static boolean resume(Consumer<?, ?> consumer, TopicPartition partition, OffsetAndMetadata offset, Uuid topicId) {
        if (offset != null && offset.metadata().equals(tag(topicId))) {
            // The leader epoch lets the consumer detect a truncated log.
            consumer.seek(partition, offset);
            return true;
        }
        if (offset != null && !offset.metadata().startsWith(TAG_PREFIX)) {
            // An operator has set this offset. Its leader epoch could belong to another topic.
            consumer.seek(partition, offset.offset());
            return true;
        }
        consumer.seekToBeginning(List.of(partition));
        return false;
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

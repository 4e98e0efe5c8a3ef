package dedup.relay;

import java.util.Map;
import java.util.Optional;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.OffsetOutOfRangeException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;

/** Decides where reading starts. */
final class SourceOffsets {
    private SourceOffsets() {}

    /** Returns whether reading continues at this committed offset, which may be null or belong to a deleted topic. */
    static boolean isUsable(OffsetAndMetadata offset, Uuid topicId) {
        return offset != null
                && OffsetMetadata.parse(offset.metadata())
                        .map(metadata -> metadata.topicId().equals(topicId.toString()))
                        .orElse(true);
    }

    /** Continues at a usable offset. */
    static Progress resume(OffsetAndMetadata offset, Uuid topicId) {
        Optional<OffsetMetadata> metadata = OffsetMetadata.parse(offset.metadata());
        if (metadata.isPresent()) {
            // The leader epoch lets the consumer detect a truncated log.
            return new Progress(offset, metadata.get());
        }
        // An operator has set this offset. Its leader epoch could belong to another topic.
        return new Progress(
                new OffsetAndMetadata(offset.offset()), new OffsetMetadata(topicId.toString(), HomeTime.UNKNOWN));
    }

    /** Starts at the beginning. Unless the relay starts over, {@link EarlierRuns} has found it to be new. */
    static Progress begin(long logStart, Uuid topicId, boolean startOver) {
        OffsetMetadata metadata = new OffsetMetadata(topicId.toString(), startOver ? HomeTime.UNKNOWN : null);
        return new Progress(new OffsetAndMetadata(logStart), metadata);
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

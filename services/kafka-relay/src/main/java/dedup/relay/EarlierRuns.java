package dedup.relay;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Function;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.header.Header;

/**
 * Tells a new relay from one whose offsets have expired or were deleted.
 *
 * <p>Forwarded records carry no mark, and other relays may share the target. A relay therefore recognizes its own
 * records by comparing the target with the source.
 */
final class EarlierRuns {
    /** Keeps the request to the service far below its size limit. */
    private static final int COPIES_CHECKED_MAX = 200;

    /** @param certain false if an earlier run merely cannot be ruled out */
    private record Evidence(String text, boolean certain) {}

    /** The start of a source partition. Its records are kept without their content. */
    private static final class Sample {
        final Map<ByteBuffer, Pending> byDigest = new HashMap<>();
        long oldestMs = Long.MAX_VALUE;
        boolean complete;
    }

    private final Options options;
    private final Topics.Layout layout;
    private final Inspector inspector;
    private final KeyExtractor keys;
    private final Function<List<Pending>, List<Action>> check;

    EarlierRuns(
            Options options,
            Topics.Layout layout,
            Inspector inspector,
            KeyExtractor keys,
            Function<List<Pending>, List<Action>> check) {
        this.options = options;
        this.layout = layout;
        this.inspector = inspector;
        this.keys = keys;
        this.check = check;
    }

    /** Throws {@link FatalException} if starting a partition at its beginning could repeat or skip records. */
    void requireNoneWithoutOffsets() {
        List<TopicPartition> partitions = IntStream.range(0, layout.sourcePartitions())
                .mapToObj(number -> new TopicPartition(options.source, number))
                .toList();
        Map<TopicPartition, OffsetAndMetadata> offsets = inspector.committed(partitions);
        // A group's offsets expire together, so a single missing one belongs to a new or idle partition.
        boolean hasOffsets = offsets.values().stream().anyMatch(Objects::nonNull);
        for (TopicPartition partition : partitions) {
            Evidence evidence = offsets.get(partition) == null ? find(partition) : null;
            // Another instance may have started, and committed, during the search.
            if (evidence != null
                    && (evidence.certain() || !hasOffsets)
                    && inspector.committed(List.of(partition)).get(partition) == null) {
                throw new FatalException(
                        "The consumer group %s has no offset for %s partition %d, but %s. Kafka deletes the offsets of "
                                + "a group that is stopped for offsets.retention.minutes. Set the offsets with "
                                + "kafka-consumer-groups.sh. If this relay is new, or may write records again, start it "
                                + "once with --start-over.",
                        options.consumerGroup(), options.source, partition.partition(), evidence.text());
            }
        }
    }

    /** Returns null if the relay has written nothing for this partition. */
    private Evidence find(TopicPartition source) {
        TopicPartition target = new TopicPartition(options.target, source.partition());
        TopicPartition dead =
                new TopicPartition(options.deadLetter, source.partition() % layout.deadLetterPartitions());
        boolean targetUsed = inspector.end(target) > 0;
        boolean deadLetterUsed = inspector.end(dead) > 0;
        if (!targetUsed && !deadLetterUsed) {
            return null;
        }
        Sample sample = sample(source);
        Evidence evidence = targetUsed ? findCopies(sample, target) : null;
        if (evidence == null && deadLetterUsed) {
            evidence = findDeadLetters(sample, dead);
        }
        if (evidence == null && targetUsed && inspector.start(source) > 0) {
            return new Evidence(
                    options.target + " has been written to, and deleted source records may never have been relayed",
                    false);
        }
        return evidence;
    }

    private Sample sample(TopicPartition source) {
        Sample sample = new Sample();
        sample.complete = inspector.scan(source, 0, record -> {
            ConsumerRecord<byte[], byte[]> position =
                    new ConsumerRecord<>(record.topic(), record.partition(), record.offset(), null, null);
            Pending full = Pending.of(record, keys, 0);
            sample.byDigest.putIfAbsent(
                    digest(record, record.timestamp()),
                    new Pending(position, full.key(), full.keyError(), 0, System.nanoTime()));
            sample.oldestMs = Math.min(sample.oldestMs, Math.max(record.timestamp(), 0));
        });
        return sample;
    }

    private Evidence findCopies(Sample sample, TopicPartition target) {
        if (sample.byDigest.isEmpty()) {
            return null;
        }
        List<Pending> copied = new ArrayList<>();
        boolean complete;
        boolean[] overlapsInTime = {false};
        try {
            complete = inspector.scan(target, sample.oldestMs, record -> {
                overlapsInTime[0] |= record.timestamp() >= sample.oldestMs;
                Pending original = sample.byDigest.get(digest(record, record.timestamp()));
                if (original != null && original.key() != null && copied.size() < COPIES_CHECKED_MAX) {
                    copied.add(original);
                }
            });
        } catch (TopicAuthorizationException denied) {
            return new Evidence("the relay lacks the ACL Read to search " + options.target + " for its records", false);
        }
        if (wouldForwardAny(copied)) {
            return new Evidence(options.target + " already has its records", true);
        }
        return complete && (sample.complete || !overlapsInTime[0])
                ? null
                : new Evidence("there are too many records to tell whether " + options.target + " has them", false);
    }

    /** An identical record from another source is a duplicate for this relay, so it proves nothing. */
    private boolean wouldForwardAny(List<Pending> records) {
        List<Action> actions = records.isEmpty() ? List.of() : check.apply(records);
        for (Action action : actions) {
            if (action.kind() == Action.Kind.WAIT) {
                throw new KafkaException("cannot yet tell whether the relay has run before: " + action.detail());
            }
        }
        return actions.stream().anyMatch(action -> action.kind() != Action.Kind.DROP);
    }

    private Evidence findDeadLetters(Sample sample, TopicPartition dead) {
        if (sample.byDigest.isEmpty()) {
            return null;
        }
        List<Pending> lettered = new ArrayList<>();
        try {
            inspector.scan(dead, sample.oldestMs, letter -> {
                // Dead letters of older releases have the source's timestamp instead of this header.
                String time = header(letter, Writer.SOURCE_TIMESTAMP);
                long timestamp = time.matches("[0-9]{1,18}") ? Long.parseLong(time) : letter.timestamp();
                Pending original = sample.byDigest.get(digest(letter, timestamp));
                if (original != null && header(letter, Writer.SOURCE_TOPIC).equals(options.source)) {
                    lettered.add(original);
                }
            });
        } catch (TopicAuthorizationException denied) {
            // A shared dead-letter topic must not keep a new relay from starting.
            return null;
        }
        return lettered.isEmpty() ? null : new Evidence(options.deadLetter + " already has its dead letters", true);
    }

    private static String header(ConsumerRecord<byte[], byte[]> record, String name) {
        Header header = record.headers().lastHeader(name);
        return header == null || header.value() == null ? "" : new String(header.value(), StandardCharsets.UTF_8);
    }

    private static ByteBuffer digest(ConsumerRecord<byte[], byte[]> record, long timestamp) {
        MessageDigest digest = RequestIds.sha256();
        digest.update(ByteBuffer.allocate(Long.BYTES + Integer.BYTES)
                .putLong(timestamp)
                .putInt(record.serializedKeySize())
                .flip());
        digest.update(Objects.requireNonNullElse(record.key(), new byte[0]));
        return ByteBuffer.wrap(digest.digest(Objects.requireNonNullElse(record.value(), new byte[0])));
    }
}

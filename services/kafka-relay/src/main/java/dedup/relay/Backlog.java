package dedup.relay;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.Comparator;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Predicate;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;

/**
 * The polled records of one assignment, queued by partition until they are written.
 *
 * <p>A partition is in at most one batch at a time, and a batch starts at the head of each queue. The service
 * therefore sees the occurrences of a key in offset order, and the first one wins.
 */
final class Backlog {
    static final long BYTES_MAX = 64 << 20;
    /** Keeps one waiting partition from using all the memory. */
    static final long PARTITION_BYTES_MAX = 8 << 20;

    /** The service accepts a body of 1 MiB. */
    private static final int REQUEST_BYTES_MAX = 1_000_000;
    /** The request id, field names and punctuation of one item. */
    private static final int ITEM_OVERHEAD_BYTES = 100;
    /** The longest JSON encoding of one character. */
    private static final int BYTES_PER_CHAR_MAX = 6;

    private static final int SAMPLE_SIZE = 4;
    /** A sample comes from this many records at the head of each queue. */
    private static final int SAMPLE_DEPTH = 50;

    /** One partition's queue. */
    static final class Lane {
        final TopicPartition partition;
        private final Deque<Pending> records = new ArrayDeque<>();
        private long bytes;
        private boolean checking;
        private long retryAtNanos = System.nanoTime();
        /** The consumer's position, if it has moved since it was last taken. */
        private OffsetAndMetadata position;

        private Lane(TopicPartition partition) {
            this.partition = partition;
        }
    }

    /** The first {@code size} records of a lane. */
    record Slice(Lane lane, int size) {}

    /** The records of one request, which are those of the slices in order. */
    record Batch(List<Slice> slices, List<Pending> records) {}

    private final Map<TopicPartition, Lane> lanes = new HashMap<>();
    private final Deque<Lane> rotation = new ArrayDeque<>();
    private final int batchSize;
    private final int groupChars;
    private long bytes;

    Backlog(Collection<TopicPartition> partitions, int batchSize, String group) {
        this.batchSize = batchSize;
        this.groupChars = group.length();
        partitions.forEach(partition -> lanes.put(partition, new Lane(partition)));
        rotation.addAll(lanes.values());
    }

    void add(TopicPartition partition, Pending pending) {
        Lane lane = lanes.get(partition);
        lane.records.add(pending);
        lane.bytes += pending.heapBytes();
        bytes += pending.heapBytes();
    }

    void setPosition(TopicPartition partition, OffsetAndMetadata position) {
        lanes.get(partition).position = position;
    }

    /** Returns the new positions of drained partitions. They also cover transaction markers and aborted records. */
    Map<TopicPartition, OffsetAndMetadata> takeDrainedPositions() {
        Map<TopicPartition, OffsetAndMetadata> positions = new HashMap<>();
        for (Lane lane : rotation) {
            if (lane.position != null && lane.records.isEmpty()) {
                positions.put(lane.partition, lane.position);
                lane.position = null;
            }
        }
        return positions;
    }

    boolean isFull(TopicPartition partition) {
        return bytes >= BYTES_MAX || lanes.get(partition).bytes >= PARTITION_BYTES_MAX;
    }

    boolean isFull() {
        return bytes >= BYTES_MAX;
    }

    boolean hasRecords(TopicPartition partition) {
        return !lanes.get(partition).records.isEmpty();
    }

    /** Returns a few of the next records in random order, so that one bad key or unreachable home is not always first. */
    List<Pending> sample() {
        List<Pending> records = new ArrayList<>();
        rotation.forEach(lane -> lane.records.stream().limit(SAMPLE_DEPTH).forEach(records::add));
        Collections.shuffle(records);
        return records.stream()
                .sorted(Comparator.comparing(pending -> pending.key() == null))
                .limit(SAMPLE_SIZE)
                .toList();
    }

    /** Returns the next batch to check, or null. The open partitions take turns. */
    Batch nextBatch(Predicate<TopicPartition> isOpen, long nowNanos) {
        List<Slice> slices = new ArrayList<>();
        List<Pending> records = new ArrayList<>();
        int requestBytes = 0;
        for (int turns = rotation.size(); turns > 0 && hasRoom(records, requestBytes); turns--) {
            Lane lane = rotation.remove();
            rotation.add(lane);
            if (lane.checking
                    || lane.records.isEmpty()
                    || nowNanos - lane.retryAtNanos < 0
                    || !isOpen.test(lane.partition)) {
                continue;
            }
            int start = records.size();
            for (Pending pending : lane.records) {
                if (!hasRoom(records, requestBytes)) {
                    break;
                }
                records.add(pending);
                int keyChars = pending.key() == null ? 0 : pending.key().length();
                requestBytes += ITEM_OVERHEAD_BYTES + BYTES_PER_CHAR_MAX * (keyChars + groupChars);
            }
            lane.checking = true;
            slices.add(new Slice(lane, records.size() - start));
        }
        return records.isEmpty() ? null : new Batch(slices, records);
    }

    /** Removes the slice's first {@code done} records. If others remain, they wait until {@code retryAtNanos}. */
    void finish(Slice slice, int done, long retryAtNanos) {
        Lane lane = slice.lane();
        for (int count = 0; count < done; count++) {
            long freed = lane.records.remove().heapBytes();
            lane.bytes -= freed;
            bytes -= freed;
        }
        lane.checking = false;
        if (done < slice.size()) {
            lane.retryAtNanos = retryAtNanos;
        }
    }

    private boolean hasRoom(List<Pending> records, int requestBytes) {
        return records.size() < batchSize && requestBytes < REQUEST_BYTES_MAX;
    }
}

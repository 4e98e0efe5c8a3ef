package dedup.relay;

import static dedup.relay.Fixtures.utf8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Map;
import java.util.function.Predicate;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.junit.jupiter.api.Test;

class BacklogTest {
    private static final TopicPartition A = new TopicPartition("in", 0);
    private static final TopicPartition B = new TopicPartition("in", 1);
    private static final Predicate<TopicPartition> OPEN = partition -> true;

    private final Backlog backlog = new Backlog(List.of(A, B), 3, "group");
    private final long now = System.nanoTime();

    @Test
    void aPartitionIsInOneBatchAtATime() {
        add(backlog, A, 5, "k", 0);
        Backlog.Batch first = backlog.nextBatch(OPEN, now);
        assertEquals(List.of(0L, 1L, 2L), offsets(first));
        assertNull(backlog.nextBatch(OPEN, now));
        backlog.finish(first.slices().get(0), 3, now + 100);
        assertEquals(List.of(3L, 4L), offsets(backlog.nextBatch(OPEN, now)));
    }

    @Test
    void anUndecidedRecordDelaysOnlyItsPartition() {
        add(backlog, A, 5, "k", 0);
        backlog.finish(backlog.nextBatch(OPEN, now).slices().get(0), 1, now + 100);
        add(backlog, B, 1, "k", 0);
        assertEquals(List.of(0L), offsets(backlog.nextBatch(OPEN, now + 99)));
        assertEquals(List.of(1L, 2L, 3L), offsets(backlog.nextBatch(OPEN, now + 100)));
    }

    @Test
    void aClosedPartitionIsNotChecked() {
        add(backlog, A, 2, "k", 0);
        add(backlog, B, 1, "k", 0);
        assertEquals(List.of(0L), offsets(backlog.nextBatch(B::equals, now)));
        assertNull(backlog.nextBatch(B::equals, now));
    }

    @Test
    void partitionsShareABatchAndTakeTurns() {
        add(backlog, A, 4, "k", 0);
        add(backlog, B, 4, "k", 0);
        Backlog.Slice first = backlog.nextBatch(OPEN, now).slices().get(0);
        backlog.finish(first, 3, now);
        Backlog.Slice second = backlog.nextBatch(OPEN, now).slices().get(0);
        backlog.finish(second, 3, now);
        assertFalse(first.lane() == second.lane());
        assertEquals(List.of(3L, 3L), offsets(backlog.nextBatch(OPEN, now)));
    }

    @Test
    void thePositionIsCommittedOnlyAfterAllRecordsBeforeIt() {
        add(backlog, A, 2, "k", 0);
        backlog.setPosition(A, new OffsetAndMetadata(3));
        Backlog.Slice slice = backlog.nextBatch(OPEN, now).slices().get(0);
        assertEquals(Map.of(), backlog.takeDrainedPositions());
        backlog.finish(slice, 2, now);
        assertEquals(Map.of(A, new OffsetAndMetadata(3)), backlog.takeDrainedPositions());
        assertEquals(Map.of(), backlog.takeDrainedPositions());
    }

    @Test
    void largeRecordsFillOnlyTheirPartition() {
        add(backlog, A, 1, "k", (int) Backlog.PARTITION_BYTES_MAX);
        assertTrue(backlog.isFull(A));
        assertFalse(backlog.isFull(B));
        backlog.finish(backlog.nextBatch(OPEN, now).slices().get(0), 1, now);
        assertFalse(backlog.isFull(A));
    }

    @Test
    void longKeysShortenTheBatch() {
        Backlog large = new Backlog(List.of(A), 1_000, "group");
        add(large, A, 1_000, "\"".repeat(4_000), 0);
        assertTrue(large.nextBatch(OPEN, System.nanoTime()).records().size() * 8_000 < 1 << 20);
    }

    private static void add(Backlog backlog, TopicPartition partition, int count, String key, int valueBytes) {
        KeyExtractor keys = KeyExtractor.parse("record", null);
        for (int offset = 0; offset < count; offset++) {
            var record = new ConsumerRecord<>("in", partition.partition(), offset, utf8(key), new byte[valueBytes]);
            backlog.add(partition, Pending.of(record, keys, 0));
        }
    }

    private static List<Long> offsets(Backlog.Batch batch) {
        return batch.records().stream()
                .map(pending -> pending.record().offset())
                .toList();
    }
}

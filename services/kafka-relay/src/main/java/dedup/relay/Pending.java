package dedup.relay;

import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.header.Header;

/**
 * A record that was polled but not yet written.
 *
 * @param key its dedup key, or null if it has none
 * @param keyError why it has none, or null
 * @param heapBytes an estimate of the memory that it occupies
 */
record Pending(ConsumerRecord<byte[], byte[]> record, String key, String keyError, long heapBytes, long polledAtNanos) {
    private static final int RECORD_OVERHEAD_BYTES = 300;
    private static final int HEADER_OVERHEAD_BYTES = 200;

    static Pending of(ConsumerRecord<byte[], byte[]> record, KeyExtractor keys, long polledAtNanos) {
        long bytes = RECORD_OVERHEAD_BYTES + length(record.key()) + length(record.value());
        for (Header header : record.headers()) {
            bytes += HEADER_OVERHEAD_BYTES + header.key().length() + length(header.value());
        }
        try {
            String key = keys.extract(record);
            return new Pending(record, key, null, bytes + 2L * key.length(), polledAtNanos);
        } catch (UnusableKeyException error) {
            return new Pending(record, null, error.getMessage(), bytes, polledAtNanos);
        }
    }

    /** Names the record in messages. */
    String origin() {
        return origin(record.topic(), record.partition(), record.offset());
    }

    static String origin(String topic, int partition, long offset) {
        return topic + " partition " + partition + " offset " + offset;
    }

    private static long length(byte[] bytes) {
        return bytes == null ? 0 : bytes.length;
    }
}

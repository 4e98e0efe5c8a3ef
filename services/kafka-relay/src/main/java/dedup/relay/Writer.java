package dedup.relay;

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.InvalidRecordException;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.InvalidTimestampException;
import org.apache.kafka.common.errors.RecordBatchTooLargeException;
import org.apache.kafka.common.errors.RecordTooLargeException;
import org.apache.kafka.common.header.Headers;
import org.apache.kafka.common.header.internals.RecordHeaders;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Writes records, dead letters and the source's offsets in one Kafka transaction. */
final class Writer implements AutoCloseable {
    static final String SOURCE_TOPIC = "dedup-source-topic";
    static final String SOURCE_TIMESTAMP = "dedup-source-timestamp";

    private static final Logger LOG = LoggerFactory.getLogger(Writer.class);
    /** A commit costs several round trips, so it is shared by everything written in this time. */
    private static final Duration TRANSACTION_AGE_MAX = Duration.ofMillis(200);

    private static final Duration CLOSE_TIMEOUT = Duration.ofSeconds(5);

    private final Options options;
    private final Topics.Layout layout;
    private final Producer<byte[], byte[]> producer;
    private final Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
    private final AtomicReference<FatalException> rejection = new AtomicReference<>();
    private final RateLimitedLog deadLetterLog = new RateLimitedLog(LOG);
    private boolean open;
    private long openedAtNanos;

    Writer(Options options, Topics.Layout layout, Map<String, Object> settings) {
        this.options = options;
        this.layout = layout;
        this.producer = new KafkaProducer<>(settings);
    }

    /** Fences the previous producer with this transactional id, and settles its transaction. */
    void start() {
        producer.initTransactions();
    }

    void forward(ConsumerRecord<byte[], byte[]> record) {
        if (record.partition() >= layout.targetPartitions()) {
            // Reconnecting reads the partition counts again, and stops the relay if the target is too small.
            throw new KafkaException(options.source + " has new partitions");
        }
        Long timestamp = record.timestamp() < 0 ? null : record.timestamp();
        send(options.target, record.partition(), timestamp, record, record.headers());
    }

    void deadLetter(Pending pending, Action action) {
        ConsumerRecord<byte[], byte[]> record = pending.record();
        Headers headers = new RecordHeaders(record.headers().toArray())
                .add("dedup-reason", utf8(action.reason()))
                .add("dedup-detail", utf8(action.detail()))
                .add(SOURCE_TOPIC, utf8(record.topic()))
                .add("dedup-source-partition", utf8(record.partition()))
                .add("dedup-source-offset", utf8(record.offset()))
                .add(SOURCE_TIMESTAMP, utf8(record.timestamp()));
        deadLetterLog.warn("Dead-lettering {}: {}", pending.origin(), action.detail());
        // A dead letter gets the current time, so that it stays for the whole retention of its topic.
        send(options.deadLetter, record.partition() % layout.deadLetterPartitions(), null, record, headers);
    }

    /** Adds the next offset to read to the transaction. */
    void advance(TopicPartition partition, OffsetAndMetadata next) {
        begin();
        offsets.put(partition, next);
    }

    boolean isCommitDue() {
        return open && System.nanoTime() - openedAtNanos >= TRANSACTION_AGE_MAX.toNanos();
    }

    /** The broker rejects the offsets, and with them the transaction, if {@code member} has lost its partitions. */
    void commit(ConsumerGroupMetadata member) {
        if (!open) {
            return;
        }
        try {
            producer.sendOffsetsToTransaction(offsets, member);
            producer.commitTransaction();
        } catch (KafkaException | IllegalStateException error) {
            throw explain(error);
        }
        offsets.clear();
        open = false;
    }

    /** Aborts an open transaction. If that fails, the next producer or the broker's timeout does it. */
    @Override
    public void close() {
        producer.close(CLOSE_TIMEOUT);
    }

    private void begin() {
        if (!open) {
            producer.beginTransaction();
            open = true;
            openedAtNanos = System.nanoTime();
        }
    }

    private void send(
            String topic, int partition, Long timestamp, ConsumerRecord<byte[], byte[]> record, Headers headers) {
        // The callback must not keep the record's bytes in memory.
        int sourcePartition = record.partition();
        long offset = record.offset();
        try {
            begin();
            producer.send(
                    new ProducerRecord<>(topic, partition, timestamp, record.key(), record.value(), headers),
                    (metadata, error) -> noteRejection(error, topic, sourcePartition, offset));
        } catch (KafkaException | IllegalStateException error) {
            throw explain(error);
        }
    }

    private void noteRejection(Exception error, String topic, int partition, long offset) {
        String remedy;
        if (error instanceof RecordTooLargeException || error instanceof RecordBatchTooLargeException) {
            remedy =
                    "Raise the topic's max.message.bytes, or set compression.type or max.request.size in --kafka-config";
        } else if (error instanceof InvalidRecordException || error instanceof InvalidTimestampException) {
            remedy = "Change the topic's cleanup.policy or timestamp limits";
        } else {
            return;
        }
        String origin = Pending.origin(options.source, partition, offset);
        rejection.compareAndSet(
                null,
                new FatalException(
                        "Cannot write %s to %s: %s. %s, and restart the relay.",
                        origin, topic, KafkaErrors.describe(error), remedy));
    }

    /** A producer whose transaction has failed in the background can also throw IllegalStateException. */
    private RuntimeException explain(RuntimeException error) {
        if (rejection.get() != null) {
            return rejection.get();
        }
        return error instanceof KafkaException ? error : new KafkaException("the transaction failed", error);
    }

    private static byte[] utf8(Object value) {
        return value.toString().getBytes(StandardCharsets.UTF_8);
    }
}

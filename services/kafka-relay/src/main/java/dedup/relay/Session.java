package dedup.relay;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.CloseOptions;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.OffsetOutOfRangeException;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** The life of one consumer: polls, handles rebalances and commits. It keeps polling while records wait. */
final class Session implements ConsumerRebalanceListener, AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger(Session.class);
    private static final Duration IDLE_POLL = Duration.ofMillis(50);
    private static final Duration CHECK_WAIT = Duration.ofMillis(10);
    private static final Duration DRAIN_TIMEOUT = Duration.ofSeconds(3);
    private static final Duration CLOSE_TIMEOUT = Duration.ofSeconds(3);
    private static final int WATCH_INTERVAL_SECONDS = 5;
    /** Bounds the time between a finished check and the next one while the backlog fills. */
    private static final int RECORDS_PER_TURN_MAX = 4_000;

    private final Options options;
    private final Topics topics;
    private final Topics.Layout layout;
    private final Inspector inspector;
    private final KeyExtractor keys;
    private final Checker checker;
    private final Writer writer;
    private final RequestIds requestIds;
    private final Consumer<byte[], byte[]> consumer;
    private final ExecutorService executor = Executors.newFixedThreadPool(Pipeline.CHECKS_IN_FLIGHT_MAX);
    private final ScheduledExecutorService watcher = Executors.newSingleThreadScheduledExecutor();
    private Backlog backlog;
    private Pipeline pipeline;
    /** An error of the watcher, or of a rebalance callback, which the consumer would wrap. Thrown after the poll. */
    private volatile RuntimeException failure;

    private boolean assignedBefore;
    private boolean closing;

    Session(
            Options options,
            KafkaSettings kafka,
            Topics topics,
            Topics.Layout layout,
            Inspector inspector,
            KeyExtractor keys,
            Checker checker,
            Writer writer) {
        this.options = options;
        this.topics = topics;
        this.layout = layout;
        this.inspector = inspector;
        this.keys = keys;
        this.checker = checker;
        this.writer = writer;
        this.requestIds = new RequestIds(layout.clusterId(), layout.sourceId());
        this.consumer = new KafkaConsumer<>(kafka.consumer());
        reset(List.of());
    }

    void run(BooleanSupplier stopping) throws InterruptedException {
        writer.start();
        if (!options.startOver) {
            new EarlierRuns(options, layout, inspector, keys, this::check).requireNoneWithoutOffsets();
        }
        watcher.scheduleWithFixedDelay(this::watch, WATCH_INTERVAL_SECONDS, WATCH_INTERVAL_SECONDS, TimeUnit.SECONDS);
        consumer.subscribe(List.of(options.source), this);
        while (!stopping.getAsBoolean() && pipeline.stopMessage() == null) {
            fillBacklog();
            pipeline.startChecks();
            if (writer.isCommitDue()) {
                writer.commit(consumer.groupMetadata());
            }
            pipeline.writeChecked(CHECK_WAIT);
        }
        drain();
        if (pipeline.stopMessage() != null) {
            throw new FatalException("%s", pipeline.stopMessage());
        }
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        reset(partitions);
        inCallback(() -> {
            seek(partitions);
            LOG.info(
                    "Relaying partitions {} of {} to {}",
                    partitions.stream().map(TopicPartition::partition).sorted().toList(),
                    options.source,
                    options.target);
        });
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        inCallback(() -> writer.commit(consumer.groupMetadata()));
        reset(List.of());
    }

    @Override
    public void onPartitionsLost(Collection<TopicPartition> partitions) {
        // The open transaction must not be committed under a later generation.
        inCallback(() -> {
            throw new KafkaException("this instance was removed from the consumer group");
        });
    }

    @Override
    public void close() {
        closing = true;
        executor.shutdownNow();
        watcher.shutdownNow();
        consumer.close(CloseOptions.timeout(CLOSE_TIMEOUT));
    }

    private void reset(Collection<TopicPartition> partitions) {
        backlog = new Backlog(partitions, options.batchSize, options.group());
        pipeline = new Pipeline(backlog, this::check, executor, writer);
    }

    /** Commits the start of new partitions before any record, so that a crash does not look like lost offsets. */
    private void seek(Collection<TopicPartition> partitions) {
        Map<TopicPartition, OffsetAndMetadata> committed = inspector.committed(partitions);
        List<TopicPartition> started = new ArrayList<>();
        for (TopicPartition partition : partitions) {
            if (!SourceOffsets.resume(consumer, partition, committed.get(partition), layout.sourceId())) {
                started.add(partition);
            }
        }
        if (assignedBefore && !started.isEmpty()) {
            // The offsets may have expired since the search for earlier runs. Reconnecting repeats it.
            throw new KafkaException(started.get(0) + " has no committed offset");
        }
        assignedBefore = true;
        // Only now: the consumer would fetch the committed offset of any partition without a position.
        started.forEach(partition -> writer.advance(partition, new OffsetAndMetadata(consumer.position(partition))));
        writer.commit(consumer.groupMetadata());
    }

    /** Runs on the watcher, because a consumer can wait for a recreated topic without reporting an error. */
    private void watch() {
        try {
            topics.confirmUnchanged(layout);
        } catch (RuntimeException error) {
            failure = error;
        }
    }

    private void inCallback(Runnable action) {
        if (closing || failure != null) {
            return;
        }
        try {
            action.run();
        } catch (RuntimeException error) {
            failure = error;
        }
    }

    /** Runs on the executor. */
    private List<Action> check(List<Pending> records) {
        topics.confirmSource(
                layout, records.stream().mapToLong(Pending::polledAtNanos).max().orElseThrow());
        List<Action> actions = checker.check(records, requestIds);
        return IntStream.range(0, records.size())
                .mapToObj(index -> layout.retention().review(records.get(index), actions.get(index), options))
                .toList();
    }

    private void fillBacklog() {
        Set<TopicPartition> paused = consumer.paused();
        consumer.resume(
                paused.stream().filter(partition -> !backlog.isFull(partition)).toList());
        int count = poll(pipeline.isChecking() ? Duration.ZERO : IDLE_POLL);
        for (int total = count; count > 0 && total < RECORDS_PER_TURN_MAX; total += count) {
            count = poll(Duration.ZERO);
        }
    }

    private int poll(Duration timeout) {
        ConsumerRecords<byte[], byte[]> records;
        try {
            records = consumer.poll(timeout);
        } catch (OffsetOutOfRangeException error) {
            topics.confirmSource(layout, System.nanoTime());
            throw SourceOffsets.outOfRange(error, options.consumerGroup());
        } catch (KafkaException error) {
            throw failure != null ? failure : error;
        }
        if (failure != null) {
            throw failure;
        }
        long now = System.nanoTime();
        for (TopicPartition partition : records.partitions()) {
            for (ConsumerRecord<byte[], byte[]> record : records.records(partition)) {
                backlog.add(partition, Pending.of(record, keys, now));
            }
            if (backlog.isFull(partition)) {
                consumer.pause(backlog.isFull() ? consumer.assignment() : List.of(partition));
            }
        }
        records.nextOffsets().forEach(backlog::setPosition);
        return records.count();
    }

    /** Commits the checks in flight, because their keys could be archived before the relay runs again. */
    private void drain() throws InterruptedException {
        long deadline = System.nanoTime() + DRAIN_TIMEOUT.toNanos();
        while (pipeline.isChecking() && System.nanoTime() - deadline < 0) {
            pipeline.writeChecked(CHECK_WAIT);
        }
        writer.commit(consumer.groupMetadata());
    }
}

package dedup.relay;

import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import java.util.function.IntFunction;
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
import org.apache.kafka.common.errors.InterruptException;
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
    /** The extra thread reads the clock. */
    private final ExecutorService executor = Executors.newFixedThreadPool(Pipeline.CHECKS_IN_FLIGHT_MAX + 1);

    private final ScheduledExecutorService watcher = Executors.newSingleThreadScheduledExecutor();
    private final HomeClock clock;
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
        this.clock = new HomeClock(checker::readClock, executor);
        reset(Map.of());
    }

    void run(BooleanSupplier stopping) throws InterruptedException {
        writer.start();
        if (!options.startOver) {
            new EarlierRuns(
                            options,
                            layout,
                            inspector,
                            keys,
                            records -> check(records, partition -> EarlierChecks.UNKNOWN))
                    .requireNoneWithoutOffsets();
        }
        watcher.scheduleWithFixedDelay(this::watch, WATCH_INTERVAL_SECONDS, WATCH_INTERVAL_SECONDS, TimeUnit.SECONDS);
        consumer.subscribe(List.of(options.source), this);
        while (!stopping.getAsBoolean() && pipeline.stopMessage() == null) {
            fillBacklog();
            pipeline.learnLogEnds(this::logEnd);
            pipeline.closeIdlePartitions();
            if (pipeline.openPartitions()) {
                writer.commit(consumer.groupMetadata());
            }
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
        reset(Map.of());
        inCallback(() -> {
            reset(seek(partitions));
            LOG.info(
                    "Relaying partitions {} of {} to {}",
                    partitions.stream().map(TopicPartition::partition).sorted().toList(),
                    options.source,
                    options.target);
        });
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        inCallback(() -> {
            try {
                drain();
            } catch (InterruptedException error) {
                throw new InterruptException(error);
            }
        });
        reset(Map.of());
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

    private void reset(Map<TopicPartition, Progress> progress) {
        backlog = new Backlog(progress.keySet(), options.batchSize, options.group());
        pipeline = new Pipeline(backlog, progress, clock, this::check, executor, writer);
    }

    /** Commits the start of new partitions before any record, so that a crash does not look like lost offsets. */
    private Map<TopicPartition, Progress> seek(Collection<TopicPartition> partitions) {
        Map<TopicPartition, OffsetAndMetadata> committed = inspector.committed(partitions);
        List<TopicPartition> started = partitions.stream()
                .filter(partition -> !SourceOffsets.isUsable(committed.get(partition), layout.sourceId()))
                .toList();
        if (assignedBefore && !started.isEmpty()) {
            // The offsets may have expired since the search for earlier runs. Reconnecting repeats it.
            throw new KafkaException(started.get(0) + " has no committed offset");
        }
        assignedBefore = true;
        // Not the inspector, which may have remembered the leader epoch of a deleted topic.
        Map<TopicPartition, Long> starts = consumer.beginningOffsets(started);
        // After beginningOffsets, currentLag takes a partition's start for its end until the next fetch.
        Map<TopicPartition, Long> ends = consumer.endOffsets(started);
        Map<TopicPartition, Progress> progress = new HashMap<>();
        for (TopicPartition partition : partitions) {
            Progress each = starts.containsKey(partition)
                    ? SourceOffsets.begin(starts.get(partition), layout.sourceId(), options.startOver)
                    : SourceOffsets.resume(committed.get(partition), layout.sourceId());
            if (ends.containsKey(partition)) {
                each.setLogEnd(ends.get(partition));
            }
            consumer.seek(partition, each.offset());
            if (!each.offset().equals(committed.get(partition))) {
                writer.advance(partition, each.offset());
            }
            progress.put(partition, each);
        }
        writer.commit(consumer.groupMetadata());
        return progress;
    }

    /** Uses what the last fetch reported. {@code endOffsets} would block all partitions while one has no leader. */
    private OptionalLong logEnd(TopicPartition partition) {
        OptionalLong lag = consumer.currentLag(partition);
        return lag.isPresent() ? OptionalLong.of(consumer.position(partition) + lag.getAsLong()) : lag;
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
    private List<Action> check(List<Pending> records, IntFunction<EarlierChecks> earlier) {
        topics.confirmSource(
                layout, records.stream().mapToLong(Pending::polledAtNanos).max().orElseThrow());
        List<Action> actions = checker.check(records, requestIds, earlier);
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

    /** Commits the checks in flight, because their keys could be archived before their partition is read again. */
    private void drain() throws InterruptedException {
        long deadline = System.nanoTime() + DRAIN_TIMEOUT.toNanos();
        while (pipeline.isChecking() && System.nanoTime() - deadline < 0) {
            pipeline.writeChecked(CHECK_WAIT);
        }
        pipeline.closePartitions(Duration.ZERO);
        writer.commit(consumer.groupMetadata());
    }
}

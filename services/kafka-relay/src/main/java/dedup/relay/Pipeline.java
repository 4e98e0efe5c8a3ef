package dedup.relay;

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import java.util.concurrent.CompletionService;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.ExecutorCompletionService;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import java.util.function.IntFunction;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Moves one assignment's records from the {@link Backlog} to the {@link Writer}. Checks run on other threads, so they
 * overlap with polls, writes and commits. A rebalance discards the pipeline, together with its unfinished checks.
 */
final class Pipeline {
    static final int CHECKS_IN_FLIGHT_MAX = 4;

    private static final Logger LOG = LoggerFactory.getLogger(Pipeline.class);
    private static final Duration RETRY_DELAY = Duration.ofMillis(500);
    /** Reopening a partition costs a commit, so a short pause between records does not close it. */
    private static final Duration IDLE_TIME = Duration.ofSeconds(10);

    interface CheckFunction {
        /** @param earlier returns the earlier checks for a partition's number */
        List<Action> apply(List<Pending> records, IntFunction<EarlierChecks> earlier);
    }

    private record Checked(Backlog.Batch batch, List<Action> actions) {}

    private final Backlog backlog;
    private final Map<TopicPartition, Progress> progress;
    private final HomeClock clock;
    private final CheckFunction check;
    private final Writer writer;
    private final CompletionService<Checked> checks;
    private final RateLimitedLog waitLog = new RateLimitedLog(LOG);
    private int inFlight;
    private String stopMessage;

    Pipeline(
            Backlog backlog,
            Map<TopicPartition, Progress> progress,
            HomeClock clock,
            CheckFunction check,
            Executor executor,
            Writer writer) {
        this.backlog = backlog;
        this.progress = progress;
        this.clock = clock;
        this.check = check;
        this.writer = writer;
        this.checks = new ExecutorCompletionService<>(executor);
    }

    boolean isChecking() {
        return inFlight > 0;
    }

    /** Returns why the relay must stop, or null. */
    String stopMessage() {
        return stopMessage;
    }

    /** Opens the partitions that have new records. If it returns true, commit before {@link #startChecks}. */
    boolean openPartitions() {
        long now = System.nanoTime();
        if (!clock.refresh(backlog::sample, now)) {
            return false;
        }
        boolean opened = false;
        for (Map.Entry<TopicPartition, Progress> entry : progress.entrySet()) {
            if (!entry.getValue().isOpen() && backlog.hasRecords(entry.getKey())) {
                entry.getValue().open(clock.latest(), now);
                writer.advance(entry.getKey(), entry.getValue().offset());
                opened = true;
            }
        }
        return opened;
    }

    /** @param logEnd returns a partition's end without blocking, or nothing if the consumer does not know it yet */
    void learnLogEnds(Function<TopicPartition, OptionalLong> logEnd) {
        progress.forEach((partition, each) -> {
            if (each.awaitsLogEnd()) {
                logEnd.apply(partition).ifPresent(each::setLogEnd);
            }
        });
    }

    void closeIdlePartitions() {
        closePartitions(IDLE_TIME);
    }

    /** Closes the partitions whose checked records are all written, and which have been idle for this long. */
    void closePartitions(Duration idleTime) {
        long since = System.nanoTime() - idleTime.toNanos();
        progress.forEach((partition, each) -> {
            if (each.closeIfIdleSince(since)) {
                writer.advance(partition, each.offset());
            }
        });
    }

    void startChecks() {
        while (inFlight < CHECKS_IN_FLIGHT_MAX) {
            Backlog.Batch batch =
                    backlog.nextBatch(partition -> progress.get(partition).isOpen(), System.nanoTime());
            if (batch == null) {
                return;
            }
            Map<Integer, EarlierChecks> earlier = beginCheck(batch);
            checks.submit(() -> new Checked(batch, check.apply(batch.records(), earlier::get)));
            inFlight++;
        }
    }

    /** Writes the records of all finished checks, waiting up to {@code timeout} for the first. */
    void writeChecked(Duration timeout) throws InterruptedException {
        Future<Checked> finished = isChecking() ? checks.poll(timeout.toNanos(), TimeUnit.NANOSECONDS) : null;
        for (; finished != null; finished = checks.poll()) {
            inFlight--;
            try {
                write(finished.get());
            } catch (ExecutionException error) {
                throw error.getCause() instanceof RuntimeException cause ? cause : new IllegalStateException(error);
            }
        }
        backlog.takeDrainedPositions().forEach(this::advance);
    }

    private Map<Integer, EarlierChecks> beginCheck(Backlog.Batch batch) {
        Map<Integer, EarlierChecks> earlier = new HashMap<>();
        int end = 0;
        for (Backlog.Slice slice : batch.slices()) {
            end += slice.size();
            TopicPartition partition = slice.lane().partition;
            long lastOffset = batch.records().get(end - 1).record().offset();
            earlier.put(partition.partition(), progress.get(partition).beginCheck(lastOffset, System.nanoTime()));
        }
        return earlier;
    }

    private void advance(TopicPartition partition, OffsetAndMetadata next) {
        progress.get(partition).advance(next, clock.latest());
        writer.advance(partition, progress.get(partition).offset());
    }

    /** Writes each partition's records up to the first undecided one. The rest are checked again later. */
    private void write(Checked checked) {
        List<Pending> records = checked.batch().records();
        int start = 0;
        for (Backlog.Slice slice : checked.batch().slices()) {
            int done = 0;
            while (done < slice.size()
                    && apply(records.get(start + done), checked.actions().get(start + done))) {
                done++;
            }
            if (done > 0) {
                ConsumerRecord<?, ?> last = records.get(start + done - 1).record();
                advance(slice.lane().partition, new OffsetAndMetadata(last.offset() + 1, last.leaderEpoch(), ""));
            }
            backlog.finish(slice, done, System.nanoTime() + RETRY_DELAY.toNanos());
            start += slice.size();
        }
    }

    /** Returns whether the record is done. */
    private boolean apply(Pending pending, Action action) {
        return switch (action.kind()) {
            case FORWARD -> {
                writer.forward(pending.record());
                yield true;
            }
            case DROP -> true;
            case DEAD_LETTER -> {
                writer.deadLetter(pending, action);
                yield true;
            }
            case WAIT -> {
                waitLog.warn("Waiting at {}: {}", pending.origin(), action.detail());
                yield false;
            }
            case STOP -> {
                stopMessage = action.detail();
                yield false;
            }
        };
    }
}

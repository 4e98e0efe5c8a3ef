package dedup.relay;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Function;
import java.util.function.Supplier;

/**
 * Keeps a recent reading of the service's clock, which is a lower bound on the time of every later check. The relay's
 * own clock could be ahead, and would then make a record's own check look like an earlier one.
 */
final class HomeClock {
    private static final Duration AGE_MAX = Duration.ofSeconds(5);
    private static final Duration RETRY_DELAY = Duration.ofMillis(500);

    private final Function<List<Pending>, Optional<HomeTime>> read;
    private final Executor executor;
    private HomeTime latest = HomeTime.UNKNOWN;
    private CompletableFuture<Optional<HomeTime>> reading;
    private long recentUntilNanos = System.nanoTime();
    private long retryAtNanos = System.nanoTime();

    /** @param read see {@link Checker#readClock} */
    HomeClock(Function<List<Pending>, Optional<HomeTime>> read, Executor executor) {
        this.read = read;
        this.executor = executor;
    }

    HomeTime latest() {
        return latest;
    }

    /**
     * Reads the clock in the background if the latest reading is old. Never blocks.
     *
     * @param sample returns some of the records that await their check
     * @return whether {@link #latest} is recent, or waiting would not improve it
     */
    boolean refresh(Supplier<List<Pending>> sample, long nowNanos) {
        if (nowNanos - recentUntilNanos < 0) {
            return true;
        }
        if (reading == null && nowNanos - retryAtNanos >= 0) {
            List<Pending> records = sample.get();
            reading = records.isEmpty() ? null : CompletableFuture.supplyAsync(() -> read.apply(records), executor);
        }
        if (reading == null || !reading.isDone()) {
            return false;
        }
        Optional<HomeTime> result = reading.join();
        reading = null;
        retryAtNanos = nowNanos + RETRY_DELAY.toNanos();
        if (result.filter(HomeTime::isKnown).isPresent()) {
            latest = result.get();
            recentUntilNanos = nowNanos + AGE_MAX.toNanos();
        }
        return result.isPresent();
    }
}

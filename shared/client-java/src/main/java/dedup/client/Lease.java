package dedup.client;

import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/** Renews a claim in a background thread until it is closed or lost. */
final class Lease implements AutoCloseable {
    /** Topics in observe mode may report no lease. */
    static final Duration DEFAULT = Duration.ofSeconds(30);
    static final long RENEWAL_NS_MIN = 1_000_000_000;

    private final Settings settings;
    private final Work work;
    private final End.Extend renewal;
    private final CountDownLatch closed = new CountDownLatch(1);
    private volatile long expiresAtNs;

    /** @param length null for the topic's lease */
    Lease(Settings settings, Work work, Duration length) {
        this.settings = settings;
        this.work = work;
        this.renewal = new End.Extend(work.grant().claimToken(), length, null);
        expireAfter(work.grant().leaseLeft());
        Once.inBackground("dedup-lease", this::renew);
    }

    /** Also checks the clock, because a renewal may still be waiting for its response when the lease expires. */
    Optional<Problem> lost() {
        return work.lost().or(() -> leftNs() > 0 ? Optional.empty() : Optional.of(Problem.local("lease-lost", "the lease expired")));
    }

    @Override
    public void close() {
        closed.countDown();
    }

    private void renew() {
        try {
            while (!closed.await(leftNs() / 3, TimeUnit.NANOSECONDS)) {
                expireAfter(DedupClient.end(settings, renewal, Duration.ofNanos(Math.max(leftNs(), RENEWAL_NS_MIN))).leaseLeft());
            }
        } catch (InterruptedException | RuntimeException error) {
            work.lose(Problem.of(error));
        }
    }

    private void expireAfter(Duration left) {
        expiresAtNs = System.nanoTime() + (left.isZero() ? DEFAULT : left).toNanos();
    }

    private long leftNs() {
        return expiresAtNs - System.nanoTime();
    }
}

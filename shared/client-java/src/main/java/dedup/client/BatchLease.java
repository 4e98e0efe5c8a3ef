package dedup.client;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;

/** Renews the open claims of a batch in a background thread, with one request per renewal. */
final class BatchLease implements AutoCloseable {
    private static final long PAUSE_NS_MIN = 200_000_000;

    private final DedupClient client;
    private final Duration timeout;
    private final List<Claim> claims;
    private final Map<Integer, Grant> grants;
    private final Set<Integer> takenOver = ConcurrentHashMap.newKeySet();
    private final CountDownLatch closed = new CountDownLatch(1);
    private volatile long expiresAtNs;
    private volatile boolean expired;

    /** @param grants a live view of the open grants, by their index in {@code claims} */
    BatchLease(DedupClient client, Duration timeout, List<Claim> claims, Map<Integer, Grant> grants) {
        this.client = client;
        this.timeout = timeout;
        this.claims = claims;
        this.grants = grants;
        expireAfterShortest(grants.values().stream().map(Grant::leaseLeft));
        if (!grants.isEmpty()) Once.inBackground("dedup-lease", this::renewUntilClosed);
    }

    /** Whether a lease has expired, or another worker has taken over a key. */
    boolean isLost() {
        return expired || leftNs() <= 0 || !takenOver.isEmpty();
    }

    @Override
    public void close() {
        closed.countDown();
    }

    private void renewUntilClosed() {
        try {
            while (!closed.await(Math.max(leftNs() / 3, PAUSE_NS_MIN), TimeUnit.NANOSECONDS)) {
                renew();
            }
        } catch (InterruptedException interrupt) {
            expired = true;
        }
    }

    private void renew() {
        List<Map.Entry<Integer, Grant>> open = grants.entrySet().stream()
                .filter(entry -> !takenOver.contains(entry.getKey()))
                .toList();
        List<Item<Settled>> results;
        try {
            Duration deadline = Duration.ofNanos(Math.max(leftNs(), Lease.RENEWAL_NS_MIN));
            results = client.withTimes(timeout, deadline)
                    .endBatch(open.stream().map(this::renewal).toList());
        } catch (RuntimeException unreachable) {
            // The next renewal can still succeed, even after the lease has expired.
            return;
        }
        List<Duration> leases = new ArrayList<>();
        boolean allDecided = true;
        for (int position = 0; position < open.size(); position++) {
            int index = open.get(position).getKey();
            if (results.get(position) instanceof Item.Answered<Settled> renewed) {
                leases.add(renewed.answer().leaseLeft());
            } else if (results.get(position).either(settled -> false, Problem::mayRepeat)) {
                allDecided = false;
            } else if (grants.containsKey(index)) {
                takenOver.add(index);
            }
        }
        expired |= leftNs() <= 0;
        if (allDecided) expireAfterShortest(leases.stream());
    }

    private End.Extend renewal(Map.Entry<Integer, Grant> grant) {
        Object leaseMs = claims.get(grant.getKey()).members.get("lease_ms");
        Duration length = leaseMs instanceof Long ms ? Duration.ofMillis(ms) : null;
        return new End.Extend(grant.getValue().claimToken(), length, null);
    }

    private void expireAfterShortest(Stream<Duration> leases) {
        Duration shortest =
                leases.filter(left -> !left.isZero()).min(Duration::compareTo).orElse(Lease.DEFAULT);
        expiresAtNs = System.nanoTime() + shortest.toNanos();
    }

    private long leftNs() {
        return expiresAtNs - System.nanoTime();
    }
}

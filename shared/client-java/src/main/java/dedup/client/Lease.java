package dedup.client;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.stream.Stream;

/**
 * Renews one claim or a batch in a background thread, until it is closed or the service reports the loss. Outages do
 * not end it, because an expired lease can be extended until another worker claims the key.
 */
final class Lease implements AutoCloseable {
    /** Topics in observe mode may report no lease. */
    private static final Duration DEFAULT = Duration.ofSeconds(30);

    private static final long PAUSE_NS_MIN = TimeUnit.MILLISECONDS.toNanos(50);
    private static final long OVERDUE_PAUSE_NS = TimeUnit.MILLISECONDS.toNanos(200);
    private static final long DEADLINE_NS_MIN = TimeUnit.SECONDS.toNanos(1);
    private static final long OVERDUE_DEADLINE_NS = TimeUnit.SECONDS.toNanos(4);

    private final Ends ends;
    private final List<Claim> claims;
    private final Map<Integer, Grant> grants;
    private final Map<Integer, Problem> losses = new ConcurrentHashMap<>();
    private final CountDownLatch closed = new CountDownLatch(1);
    private volatile long expiresAtNs;

    /** @param grants a live view of the open grants, by their index in {@code claims} */
    Lease(Ends ends, List<Claim> claims, Map<Integer, Grant> grants) {
        this.ends = ends;
        this.claims = claims;
        this.grants = grants;
        expireAfterShortest(grants.values().stream().map(Grant::leaseLeft));
    }

    /** @param onLoss called when the service reports that a key has another owner or none */
    void start(Consumer<Problem> onLoss) {
        if (!grants.isEmpty()) Once.inBackground("dedup-lease", () -> renewUntilClosed(onLoss));
    }

    /** Present after a reported loss, and while a lease is expired. */
    Optional<Problem> lost() {
        return losses.values().stream().findAny().or(this::expiry);
    }

    Optional<Problem> expiry() {
        return leftNs() > 0 ? Optional.empty() : Optional.of(Problem.local("lease-lost", "the lease expired"));
    }

    @Override
    public void close() {
        closed.countDown();
    }

    private void renewUntilClosed(Consumer<Problem> onLoss) {
        try {
            while (!closed.await(pauseNs(), TimeUnit.NANOSECONDS)) {
                List<Map.Entry<Integer, Grant>> open = grants.entrySet().stream()
                        .filter(entry -> !losses.containsKey(entry.getKey()))
                        .toList();
                if (open.isEmpty()) return;
                renew(open, onLoss);
            }
        } catch (InterruptedException shutdown) {
            Thread.currentThread().interrupt();
        }
    }

    private void renew(List<Map.Entry<Integer, Grant>> open, Consumer<Problem> onLoss) {
        long deadlineNs = leftNs() > 0 ? Math.max(leftNs(), DEADLINE_NS_MIN) : OVERDUE_DEADLINE_NS;
        List<Item<Settled>> results =
                ends.send(open.stream().map(this::renewal).toList(), Duration.ofNanos(deadlineNs));
        List<Duration> leases = new ArrayList<>();
        boolean allDecided = true;
        for (int position = 0; position < open.size(); position++) {
            int index = open.get(position).getKey();
            if (results.get(position) instanceof Item.Answered<Settled> renewed) {
                leases.add(renewed.answer().leaseLeft());
            } else if (results.get(position) instanceof Item.Refused<Settled> refused && grants.containsKey(index)) {
                if (refused.problem().endsClaim()) {
                    losses.put(index, refused.problem());
                    onLoss.accept(refused.problem());
                } else {
                    allDecided = false;
                }
            }
        }
        if (allDecided) expireAfterShortest(leases.stream());
    }

    private End.Extend renewal(Map.Entry<Integer, Grant> grant) {
        Object leaseMs = claims.get(grant.getKey()).members.get("lease_ms");
        Duration length = leaseMs instanceof Long ms ? Duration.ofMillis(ms) : null;
        return new End.Extend(grant.getValue().claimToken(), length, null);
    }

    private void expireAfterShortest(Stream<Duration> leases) {
        Duration shortest =
                leases.filter(left -> !left.isZero()).min(Duration::compareTo).orElse(DEFAULT);
        expiresAtNs = System.nanoTime() + shortest.toNanos();
    }

    private long pauseNs() {
        return leftNs() > 0 ? Math.max(leftNs() / 3, PAUSE_NS_MIN) : OVERDUE_PAUSE_NS;
    }

    private long leftNs() {
        return expiresAtNs - System.nanoTime();
    }
}

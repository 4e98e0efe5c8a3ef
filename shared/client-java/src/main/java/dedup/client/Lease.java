package dedup.client;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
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

    /** Starts a lease's thread when its first renewal is due. Most handlers have finished by then. */
    private static final ScheduledThreadPoolExecutor TIMER = newTimer();

    private final Ends ends;
    private final List<Claim> claims;
    private final Map<Integer, Grant> grants;
    private final Map<Integer, Problem> losses = new ConcurrentHashMap<>();
    private final CountDownLatch closed = new CountDownLatch(1);
    private final Queue<Runnable> unblocks = new ConcurrentLinkedQueue<>();
    /** Null until the renewal is started. */
    private volatile Future<?> firstRenewal;

    private volatile long halfOverAtNs;
    private volatile long expiresAtNs;

    /**
     * @param grants a live view of the open grants, by their index in {@code claims}
     * @param requestedAtNs when the claims were first sent; a lease counts from then, because its response may be late
     */
    Lease(Ends ends, List<Claim> claims, Map<Integer, Grant> grants, long requestedAtNs) {
        this.ends = ends;
        this.claims = claims;
        this.grants = grants;
        setTerm(requestedAtNs, grants.values().stream().map(Grant::raw));
    }

    /**
     * Returns the reason why this thread must not start a handler, if any. It first extends a lease that may be half
     * over. While the lease may have expired, it keeps trying until the deadline.
     */
    Optional<Problem> confirm(Duration deadline) {
        long untilNs = System.nanoTime() + deadline.toNanos();
        if (isOverdue()) renew(ends, open(), loss -> {});
        try {
            while (losses.isEmpty() && leftNs() <= 0 && untilNs - System.nanoTime() > 0) {
                TimeUnit.NANOSECONDS.sleep(OVERDUE_PAUSE_NS);
                renew(ends, open(), loss -> {});
            }
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
        }
        if (Thread.currentThread().isInterrupted()) return Optional.of(Problem.noReply(true, "interrupted"));
        // Even after "already-completed", only a new claim can tell the caller the other worker's outcome.
        return lost().map(loss -> Problem.local("lease-lost", "the lease expired before the handler started"));
    }

    /**
     * Starts the renewal. While it is overdue, this client sends no claim for a duplicate.
     *
     * @param onLoss called when the service reports that a key has another owner or none
     * @param cancelled suspends the renewal, so that a cancelled handler that hangs does not block its key forever
     */
    void start(Backlog backlog, String topic, Consumer<Problem> onLoss, BooleanSupplier cancelled) {
        if (grants.isEmpty()) return;
        // Created here, the thread inherits the caller's context.
        Thread renewer =
                Thread.ofPlatform().name("dedup-lease").daemon().unstarted(() -> renewUntilClosed(onLoss, cancelled));
        // The timer comes first, because nothing would remove the holds if it failed to start.
        startAfter(pauseNs(), renewer);
        grants.forEach((index, grant) -> {
            BooleanSupplier isAtRisk = () ->
                    isOverdue() && grants.containsKey(index) && !losses.containsKey(index) && !cancelled.getAsBoolean();
            // In observe mode, duplicates run.
            if (grant.wouldBe().isEmpty()) unblocks.add(backlog.hold(topic, claims.get(index), isAtRisk));
        });
    }

    /** Whether less than half of the lease is left. Renewal is due after a third, so it is failing or has stopped. */
    boolean isOverdue() {
        return System.nanoTime() - halfOverAtNs >= 0;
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
        if (firstRenewal != null) firstRenewal.cancel(false);
        for (Runnable unblock; (unblock = unblocks.poll()) != null; ) unblock.run();
    }

    private static ScheduledThreadPoolExecutor newTimer() {
        var timer = new ScheduledThreadPoolExecutor(
                1,
                Thread.ofPlatform()
                        .name("dedup-lease-timer")
                        .daemon()
                        .inheritInheritableThreadLocals(false)
                        .factory());
        timer.setRemoveOnCancelPolicy(true);
        timer.setKeepAliveTime(1, TimeUnit.MINUTES);
        timer.allowCoreThreadTimeOut(true);
        return timer;
    }

    private void startAfter(long delayNs, Thread renewer) {
        Runnable start = () -> {
            try {
                if (closed.getCount() > 0) renewer.start();
            } catch (OutOfMemoryError tooManyThreads) {
                startAfter(OVERDUE_PAUSE_NS, renewer);
            }
        };
        firstRenewal = TIMER.schedule(start, delayNs, TimeUnit.NANOSECONDS);
    }

    private void renewUntilClosed(Consumer<Problem> onLoss, BooleanSupplier cancelled) {
        try {
            do {
                List<Map.Entry<Integer, Grant>> open = open();
                if (open.isEmpty()) return;
                if (!cancelled.getAsBoolean()) renew(ends.patient(), open, onLoss);
            } while (!closed.await(pauseNs(), TimeUnit.NANOSECONDS));
        } catch (InterruptedException shutdown) {
            Thread.currentThread().interrupt();
        } finally {
            close();
        }
    }

    private List<Map.Entry<Integer, Grant>> open() {
        return grants.entrySet().stream()
                .filter(entry -> !losses.containsKey(entry.getKey()))
                .toList();
    }

    private void renew(Ends sender, List<Map.Entry<Integer, Grant>> open, Consumer<Problem> onLoss) {
        long requestedAtNs = System.nanoTime();
        long deadlineNs = leftNs() > 0 ? Math.max(leftNs(), DEADLINE_NS_MIN) : OVERDUE_DEADLINE_NS;
        List<Item<Settled>> results =
                sender.send(open.stream().map(this::renewal).toList(), Duration.ofNanos(deadlineNs));
        List<Map<String, Object>> extensions = new ArrayList<>();
        boolean allDecided = true;
        for (int position = 0; position < open.size(); position++) {
            int index = open.get(position).getKey();
            if (results.get(position) instanceof Item.Answered<Settled> renewed) {
                extensions.add(renewed.answer().raw());
            } else if (results.get(position) instanceof Item.Refused<Settled> refused) {
                if (!refused.problem().endsClaim()) {
                    allDecided = false;
                } else if (grants.containsKey(index)) {
                    losses.put(index, refused.problem());
                    onLoss.accept(refused.problem());
                }
            }
        }
        if (allDecided) setTerm(requestedAtNs, extensions.stream());
    }

    private End.Extend renewal(Map.Entry<Integer, Grant> grant) {
        Object leaseMs = claims.get(grant.getKey()).members.get("lease_ms");
        Duration length = leaseMs instanceof Long ms ? Duration.ofMillis(ms) : null;
        return new End.Extend(grant.getValue().claimToken(), length, null);
    }

    private void setTerm(long requestedAtNs, Stream<Map<String, Object>> responses) {
        long shortestNs = responses
                .map(Fields::new)
                .filter(response -> response.has("lease_ms_left"))
                .map(response -> response.duration("lease_ms_left"))
                .min(Duration::compareTo)
                .orElse(DEFAULT)
                .toNanos();
        halfOverAtNs = requestedAtNs + shortestNs / 2;
        expiresAtNs = requestedAtNs + shortestNs;
    }

    private long pauseNs() {
        return leftNs() > 0 ? Math.max(leftNs() / 3, PAUSE_NS_MIN) : OVERDUE_PAUSE_NS;
    }

    private long leftNs() {
        return expiresAtNs - System.nanoTime();
    }
}

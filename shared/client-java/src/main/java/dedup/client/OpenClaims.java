package dedup.client;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.NavigableMap;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentSkipListMap;

/**
 * The claims of one batch request. Their leases are renewed until they are completed, released or closed. Unlike
 * {@link DedupClient#processOnce}, this lets the caller choose when to complete, for example after a commit.
 */
public final class OpenClaims implements AutoCloseable {
    private static final System.Logger LOG = System.getLogger("dedup.client");

    private final Ends ends;
    private final Duration deadline;
    private final List<Item<ClaimDecision>> decisions;
    /** The grants that are still open, by their index in the request. */
    private final NavigableMap<Integer, Grant> grants = new ConcurrentSkipListMap<>();

    private final Lease lease;

    OpenClaims(DedupClient client, Settings settings, String topic, List<Claim> claims) {
        this.ends = Ends.batch(settings);
        this.deadline = settings.deadline;
        this.decisions = client.claimBatch(topic, claims);
        for (int index = 0; index < decisions.size(); index++) {
            if (decisions.get(index) instanceof Item.Answered<ClaimDecision> item
                    && item.answer() instanceof Grant grant) {
                grants.put(index, grant);
            }
        }
        this.lease = new Lease(ends, claims, grants);
        lease.start(loss -> {});
    }

    /**
     * Runs a handler and waits for any futures in its result, as {@link DedupClient#processOnce} does.
     *
     * @param <T> the handler's result
     * @throws Exception the handler's or a future's exception, or one for which {@link #isLazyResult} is true
     */
    public static <T> T finish(Callable<T> handler) throws Exception {
        try {
            return Deferred.finish(handler.call());
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
            throw interrupt;
        }
    }

    /** Whether {@link #finish} threw this because the handler returned a stream or similar value that has not run. */
    public static boolean isLazyResult(Throwable error) {
        return error instanceof Deferred.LazyResultException;
    }

    /** One decision per claim, in request order. */
    public List<Item<ClaimDecision>> decisions() {
        return decisions;
    }

    /**
     * Completes all open claims in one request.
     *
     * @param result what duplicates receive, or null
     * @param failed whether the work failed permanently
     * @return a problem for each completion that was not recorded; after an outage or a 401, it is retried in the
     *     background
     */
    public List<Problem> complete(StoredResult result, boolean failed) {
        List<End.Complete> completions = grants.values().stream()
                .map(grant -> new End.Complete(grant.claimToken(), result, failed))
                .toList();
        List<Problem> problems = Ends.problems(ends.complete(completions, deadline));
        close();
        return problems;
    }

    /**
     * Releases the open claims from an index of the request onwards. Earlier ones stay open.
     *
     * @param note shown to the next attempt, or null
     */
    public void releaseFrom(int index, String note) {
        release(grants.tailMap(index, true).keySet(), note);
    }

    /**
     * Releases the open claims at these indexes of the request.
     *
     * @param note shown to the next attempt, or null
     */
    public void release(Collection<Integer> indexes, String note) {
        List<End.Release> releases = new ArrayList<>();
        for (int index : indexes) {
            Grant grant = grants.remove(index);
            if (grant != null) releases.add(new End.Release(grant.claimToken(), note));
        }
        List<Problem> problems = Ends.problems(ends.send(releases, Once.RELEASE_MAX));
        if (!problems.isEmpty()) {
            LOG.log(
                    Level.WARNING,
                    "{0} claims were not released and will expire: {1}",
                    problems.size(),
                    problems.get(0).code());
        }
    }

    /** Releases all open claims after the handler threw, or lets them expire if its outcome is unknown. */
    public void fail(Throwable error) {
        if (!isOutcomeUnknown(error)) releaseFrom(0, Failures.note(error));
        close();
    }

    /**
     * Reports that the handler of one message threw, and that later ones have not started. Releases the later claims,
     * and this one unless its outcome is unknown. Earlier claims stay open.
     */
    public void failAt(int index, Throwable error) {
        if (isOutcomeUnknown(error)) grants.remove(index);
        releaseFrom(index, Failures.note(error));
    }

    private boolean isOutcomeUnknown(Throwable error) {
        return lease.lost().isPresent() || Thread.currentThread().isInterrupted() || Failures.isOutcomeUnknown(error);
    }

    /** Stops renewing. Claims that are still open expire with their leases. */
    @Override
    public void close() {
        grants.clear();
        lease.close();
    }
}

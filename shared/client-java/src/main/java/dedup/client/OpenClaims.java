package dedup.client;

import java.lang.System.Logger.Level;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.EnumMap;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.function.Consumer;

/**
 * The claims of one batch request. Their leases are renewed until they are completed, released or closed. Unlike
 * {@link DedupClient#processOnce}, this lets the caller choose when to complete, for example after a commit.
 *
 * <p>The leases are not renewed while the interrupt flag of the thread that opened them is set.
 */
public final class OpenClaims implements AutoCloseable {
    private static final System.Logger LOG = System.getLogger("dedup.client");

    private final Ends ends;
    private final Settings settings;
    private final String topic;
    private final List<Claim> claims;
    private final List<Item<ClaimDecision>> decisions;
    /** The grants that are still open, by their index in the request. */
    private final NavigableMap<Integer, Grant> grants = new ConcurrentSkipListMap<>();

    private final Lease lease;

    private Verified.Happened<?> happened;
    private Exception verifyError;

    private OpenClaims(
            Settings settings,
            String topic,
            List<Claim> claims,
            List<Item<ClaimDecision>> decided,
            long requestedAtNs) {
        this.ends = Ends.batch(settings);
        this.settings = settings;
        this.topic = topic;
        this.claims = claims;
        this.decisions = new ArrayList<>(decided);
        for (int index = 0; index < decisions.size(); index++) {
            if (decisions.get(index) instanceof Item.Answered<ClaimDecision> item
                    && item.answer() instanceof Grant grant) {
                grants.put(index, grant);
            }
        }
        this.lease = new Lease(ends, claims, grants, requestedAtNs);
        lease.confirm(settings.callerDeadline()).ifPresent(this::withdrawGrants);
        lease.start(settings.backlog, topic, loss -> {}, Thread.currentThread()::isInterrupted);
    }

    static OpenClaims ofBatch(DedupClient client, Settings settings, String topic, List<Claim> claims) {
        if (!claims.isEmpty()) requireRoomInBacklog(settings);
        long requestedAtNs = System.nanoTime();
        return new OpenClaims(settings, topic, claims, client.claimBatch(topic, claims, true), requestedAtNs);
    }

    static <T> OpenClaims ofVerified(
            DedupClient client, Settings settings, String topic, Claim claim, Handler<Verified<T>> verifier) {
        requireRoomInBacklog(settings);
        Verification.Outcome<T> claimed = Verification.claim(client, settings, topic, claim, verifier);
        OpenClaims open =
                new OpenClaims(settings, topic, List.of(claim), List.of(claimed.decision()), claimed.requestedAtNs());
        if (!open.grants.isEmpty()) open.happened = claimed.happened();
        open.verifyError = claimed.error();
        return open;
    }

    private static void requireRoomInBacklog(Settings settings) {
        settings.backlog.blocksClaims().ifPresent(problem -> {
            throw new DedupException(problem);
        });
    }

    private void withdrawGrants(Problem problem) {
        grants.keySet().forEach(index -> decisions.set(index, new Item.Refused<>(problem)));
        grants.entrySet().removeIf(entry -> claims.get(entry.getKey()).mayHaveRun(entry.getValue()));
        reportUnreleased(ends.abandon(List.copyOf(grants.values())));
        grants.clear();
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

    /** One decision per claim, in request order. Late grants that could not be confirmed appear as problems. */
    public List<Item<ClaimDecision>> decisions() {
        return Collections.unmodifiableList(decisions);
    }

    /** Present if the verifier of {@link DedupClient#openClaim} has found the work. Complete the claim without repeating it. */
    public Optional<Verified.Happened<?>> happened() {
        return Optional.ofNullable(happened);
    }

    /** Present if the verifier of {@link DedupClient#openClaim} has failed, so that the key stays in doubt. */
    public Optional<Exception> verifyError() {
        return Optional.ofNullable(verifyError);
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
        return complete(result, failed, Map.of());
    }

    /**
     * Like {@link #complete(StoredResult, boolean)}, with an {@code inbox_receipt} for some indexes of the request.
     * Failed work commits no inbox row, so its receipts are ignored.
     */
    public List<Problem> complete(StoredResult result, boolean failed, Map<Integer, String> inboxReceipts) {
        Map<String, String> receiptsByToken = new HashMap<>();
        if (!failed)
            grants.forEach((index, grant) -> receiptsByToken.put(grant.claimToken(), inboxReceipts.get(index)));
        List<Completion> completions = new ArrayList<>();
        grants.forEach((index, grant) -> {
            End.Complete request = new End.Complete(grant.claimToken(), result, failed);
            completions.add(new Completion(topic, claims.get(index), request));
        });
        List<Problem> problems = Ends.problems(ends.complete(completions, receiptsByToken, lease, settings.deadline));
        close();
        return problems;
    }

    /**
     * Queues the completion of a single claim, to send it with others after 20 ms. A crash leaves the claim open, so use
     * this only if an inbox row proves the work, and the topic does not hold expired claims. See
     * {@link DedupClient#flushCompletions}.
     *
     * @param result what duplicates receive, or null
     * @param onUnrecorded runs in another thread if the first request does not record the completion, and must not
     *     throw; after an outage or a 401, the completion is retried
     * @return false if the caller must call {@link #complete} instead: the claims are a batch, the result is over
     *     64 KiB, half of the lease is over, or 1,000 queued completions are unrecorded
     */
    public boolean completeInBackground(StoredResult result, String inboxReceipt, Consumer<Problem> onUnrecorded) {
        Grant grant = grants.get(0);
        if (claims.size() != 1 || grant == null || lease.isOverdue()) return false;
        var completion = new Completion(topic, claims.getFirst(), new End.Complete(grant.claimToken(), result, false));
        if (!settings.completions.offer(settings, completion, inboxReceipt, lease, onUnrecorded)) return false;
        close();
        return true;
    }

    /**
     * Releases the open claims from an index of the request onwards, as failures. Earlier ones stay open.
     *
     * @param note shown to the next attempt, or null
     */
    public void releaseFrom(int index, String note) {
        releaseFrom(index, note, ReleaseKind.FAILED);
    }

    /** Like {@link #releaseFrom(int, String)}, with a kind that reports whether the handlers ran or had an effect. */
    public void releaseFrom(int index, String note, ReleaseKind kind) {
        release(grants.tailMap(index, true).keySet(), note, kind);
    }

    /**
     * Releases the open claims at these indexes of the request, as failures.
     *
     * @param note shown to the next attempt, or null
     */
    public void release(Collection<Integer> indexes, String note) {
        release(indexes, note, ReleaseKind.FAILED);
    }

    private void release(Collection<Integer> indexes, String note, ReleaseKind kind) {
        Map<ReleaseKind, List<End.Release>> byKind = new EnumMap<>(ReleaseKind.class);
        for (int index : indexes) {
            Grant grant = grants.remove(index);
            if (grant == null) continue;
            End.Release release = new End.Release(grant.claimToken(), note);
            claims.get(index)
                    .provable(kind, grant)
                    .ifPresent(proven -> byKind.computeIfAbsent(proven, unused -> new ArrayList<>())
                            .add(release));
        }
        byKind.forEach((proven, releases) -> reportUnreleased(ends.releaseEventually(releases, proven)));
    }

    private static void reportUnreleased(List<Item<Settled>> releases) {
        List<Problem> problems = Ends.problems(releases);
        if (!problems.isEmpty()) {
            LOG.log(
                    Level.WARNING,
                    "{0} claims were not released yet: {1}",
                    problems.size(),
                    problems.get(0).code());
        }
    }

    /**
     * Releases all open claims after the handler threw, or lets them expire if its outcome is unknown. A
     * {@link NoEffectException} applies to all of them, so use {@link #failAt} for the failure of one message.
     */
    public void fail(Throwable error) {
        releaseAfter(error, grants.keySet());
        close();
    }

    /**
     * Reports that the handler of one message threw, and that later ones have not started. Releases the later claims,
     * and this one unless its outcome is unknown. Earlier claims stay open. If later handlers may have started, first
     * call {@link #releaseFrom(int, String)} for them.
     */
    public void failAt(int index, Throwable error) {
        releaseAfter(error, List.of(index));
        grants.remove(index);
        releaseFrom(index, null, ReleaseKind.NOT_STARTED);
    }

    private void releaseAfter(Throwable error, Collection<Integer> indexes) {
        Failures.releaseKind(error, lease.lost().isPresent())
                .ifPresent(kind -> release(indexes, Notes.of(error, settings.storesErrorText), kind));
    }

    /** Stops renewing. Claims that are still open expire with their leases. */
    @Override
    public void close() {
        grants.clear();
        lease.close();
    }
}

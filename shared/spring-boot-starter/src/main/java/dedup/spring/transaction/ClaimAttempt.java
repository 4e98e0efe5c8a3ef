package dedup.spring.transaction;

import dedup.client.ClaimDecision;
import dedup.client.Grant;
import dedup.client.Item;
import dedup.client.OpenClaims;
import dedup.client.Problem;
import dedup.client.ReleaseKind;
import dedup.client.StoredResult;
import dedup.spring.CurrentClaim;
import dedup.spring.IdempotencyObserver.Outcome;
import dedup.spring.verdict.Reporter;
import dedup.spring.verdict.Verdict;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Predicate;
import java.util.stream.IntStream;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;

/** Completes or releases claims once the outcome of the method, and of any enclosing transaction, is known. */
public final class ClaimAttempt implements KeyStore.Attempt {
    private final OpenClaims claims;
    private List<Verdict> verdicts;
    private final ThreadClaims own;
    private final MethodTransaction transaction;
    private final Reporter reporter;
    private final Map<Integer, String> inboxReceipts = new HashMap<>();
    private boolean recorded = true;
    private Predicate<Grant> mayCompleteLater = _ -> false;
    private Runnable onCompleted = () -> {};

    /** How many more keys run than are claimed. An inbox table can skip a granted key, and run a duplicate. */
    private int unclaimed;

    ClaimAttempt(
            OpenClaims claims,
            List<Verdict> verdicts,
            ThreadClaims own,
            MethodTransaction transaction,
            Reporter reporter) {
        this.claims = claims;
        this.verdicts = verdicts;
        this.own = own;
        this.transaction = transaction;
        this.reporter = reporter;
        own.onAbandon(claims::close);
    }

    @Override
    public List<Verdict> verdicts() {
        return verdicts;
    }

    @Override
    public List<CurrentClaim> claims() {
        return claimsOf(verdicts);
    }

    /** @param reviewed the verdicts after an inbox table has had its say */
    List<CurrentClaim> claimsOf(List<Verdict> reviewed) {
        Map<Integer, ClaimDecision> decisions = decisions();
        return IntStream.range(0, reviewed.size())
                .filter(position -> reviewed.get(position) instanceof Verdict.Run && decisions.containsKey(position))
                .mapToObj(position -> claimOf(decisions.get(position)))
                .toList();
    }

    /** A completed key runs again, under its last claim, if the inbox table has lost its work. */
    private static CurrentClaim claimOf(ClaimDecision decision) {
        return decision.whenGranted(
                grant -> new CurrentClaim(grant.key(), grant.fence(), grant.attempt(), grant.previous()),
                refusal -> new CurrentClaim(
                        (String) refusal.raw().get("key"),
                        (String) refusal.raw().getOrDefault("fence", ""),
                        refusal.raw().get("attempt") instanceof Number attempt ? attempt.longValue() : 1,
                        Optional.empty()));
    }

    /** The service's decisions behind the verdicts, by position. */
    Map<Integer, ClaimDecision> decisions() {
        Map<Integer, ClaimDecision> decisions = new HashMap<>();
        List<Item<ClaimDecision>> items = claims.decisions();
        for (int position = 0; position < Math.min(verdicts.size(), items.size()); position++) {
            if (items.get(position) instanceof Item.Answered<ClaimDecision> item)
                decisions.put(position, item.answer());
        }
        return decisions;
    }

    ThreadClaims threadClaims() {
        return own;
    }

    /** For an attempt without grants, whose verdicts the inbox table has reviewed. */
    ClaimAttempt withVerdicts(List<Verdict> reviewed) {
        verdicts = reviewed;
        return this;
    }

    /** @param rule whether a grant may complete in the background, once its row is committed */
    void decidedByInbox(InboxAttempt attempt, Predicate<Grant> rule) {
        own.noteInbox(attempt);
        // A skipped key completes at once, because its earlier claim may have stayed open for long.
        if (attempt.verdicts().equals(List.of(Verdict.RUN))) mayCompleteLater = rule;
        unclaimed = Collections.frequency(attempt.verdicts(), Verdict.RUN) - own.size();
    }

    /** @param action runs if this thread completes every key that has a receipt */
    void onCompleted(Runnable action) {
        onCompleted = action;
    }

    void addReceipt(int position, String receipt) {
        inboxReceipts.put(position, receipt);
    }

    /** Ends the attempt before the method has started, when no outcome can be unknown. */
    void releaseUnstarted() {
        forget();
        claims.releaseFrom(0, null, ReleaseKind.NOT_STARTED);
        claims.close();
    }

    /** Gives up the keys at these positions. The attempt goes on with the others. */
    public void release(List<Integer> positions) {
        positions.forEach(own::remove);
        claims.release(positions, "the listener handed the message back");
        reporter.outcome(Outcome.FAILED, positions.size());
    }

    @Override
    public void succeed(int count, StoredResult result) {

        own.removeFrom(count);
        claims.releaseFrom(count, "the batch failed at or before this message");
        own.finish(result);
        if (own.size() > 0 && transaction.commitsWithCaller()) {
            TransactionSynchronizationManager.registerSynchronization(new AfterTransaction(result));
            TransactionSynchronizationManager.registerSynchronization(new FirstAfterCommit(result));
        } else {
            afterTransaction(TransactionSynchronization.STATUS_COMMITTED, result);
        }
    }

    @Override
    public void failPermanently(StoredResult result) {
        complete(result, Outcome.FAILED);
    }

    @Override
    public void fail(Throwable error) {
        int keys = forget();
        claims.fail(error);
        reporter.outcome(Outcome.FAILED, keys);
    }

    @Override
    public void failBeforeStart(Throwable error) {
        int keys = countRun();
        releaseUnstarted();
        reporter.outcome(Outcome.FAILED, keys);
    }

    @Override
    public void failAt(int finished, int failed, Throwable error) {
        // The method received the later messages too, and may have worked on them in parallel.
        claims.releaseFrom(failed + 1, "an earlier message of the batch failed");
        claims.failAt(failed, error);
        int keys = countRun();
        own.removeFrom(finished);
        unclaimed = 0;
        reporter.outcome(Outcome.FAILED, finished == 0 ? keys : 1);
        succeed(finished, null);
    }

    @Override
    public boolean isRecorded() {
        return recorded && own.size() == 0;
    }

    private void afterTransaction(int status, StoredResult result) {
        if (status != TransactionSynchronization.STATUS_COMMITTED) {
            reporter.outcome(Outcome.FAILED, forget());
            if (status == TransactionSynchronization.STATUS_ROLLED_BACK) {
                claims.releaseFrom(0, "the transaction was rolled back");
            }
            claims.close();
        } else if (transaction.commitsWithContainer()) {
            ContainerTransaction.afterCompletion(kafkaStatus -> afterTransaction(kafkaStatus, result));
        } else {
            complete(result, Outcome.PROCESSED);
        }
        Deadlocks.pauseIfReleased();
    }

    private void complete(StoredResult result, Outcome outcome) {
        // A rollback to a savepoint may have released the claims, which leaves no completion to fail.
        boolean coversReceipts = outcome == Outcome.PROCESSED && own.size() >= inboxReceipts.size();
        int keys = forget();
        if (outcome == Outcome.FAILED || !completeInBackground(result)) {
            List<Problem> problems = claims.complete(result, outcome == Outcome.FAILED, inboxReceipts);
            recorded = problems.isEmpty();
            if (recorded && coversReceipts) onCompleted.run();
            reporter.unrecorded(problems);
        }
        reporter.outcome(outcome, keys);
    }

    /** Only a key with a receipt has a row. The client logs a completion that fails. */
    private boolean completeInBackground(StoredResult result) {
        return inboxReceipts.get(0) instanceof String receipt
                && decisions().get(0) instanceof Grant grant
                && mayCompleteLater.test(grant)
                && claims.completeInBackground(result, receipt, _ -> reporter.outcome(Outcome.UNRECORDED, 1));
    }

    private int countRun() {
        return Math.max(0, own.size() + unclaimed);
    }

    private int forget() {
        int keys = countRun();
        own.removeFrom(0);
        unclaimed = 0;

        return keys;
    }

    /** Lets a deadlocked callback end the claims. They otherwise outlast the callbacks, which a crash could lose. */
    private final class FirstAfterCommit implements TransactionSynchronization {
        private final StoredResult result;

        FirstAfterCommit(StoredResult result) {
            this.result = result;
        }

        @Override
        public int getOrder() {
            return HIGHEST_PRECEDENCE;
        }

        @Override
        public void afterCommit() {
            own.noteCommit(() -> afterTransaction(STATUS_COMMITTED, result));
        }
    }

    private final class AfterTransaction implements TransactionSynchronization {
        private final StoredResult result;
        private final List<Object> laterSavepoints = new ArrayList<>();

        AfterTransaction(StoredResult result) {
            this.result = result;
        }

        @Override
        public void savepoint(Object savepoint) {
            laterSavepoints.add(savepoint);
        }

        @Override
        public void savepointRollback(Object savepoint) {
            if (!laterSavepoints.contains(savepoint)) afterCompletion(STATUS_ROLLED_BACK);
        }

        /** Does nothing after a rollback to an earlier savepoint, because no claim is open then. */
        @Override
        public void afterCompletion(int status) {
            afterTransaction(status, result);
        }
    }
}

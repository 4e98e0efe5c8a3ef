package dedup.spring.transaction;

import dedup.client.Grant;
import dedup.client.Refusal;
import dedup.spring.verdict.Message;
import dedup.spring.verdict.Reporter;
import dedup.spring.verdict.Verdict;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.Predicate;

/** Claims keys through the service, and then lets the inbox table decide them in the method's transaction. */
public final class InboxKeyStore implements KeyStore {
    private interface Statements<T> {
        T run(KeyTransaction transaction) throws SQLException;
    }

    private final ServiceKeyStore service;
    private final MethodTransaction transaction;
    private final Inbox inbox;
    private final Reporter reporter;
    private final Predicate<Grant> mayCompleteLater;

    public InboxKeyStore(
            ServiceKeyStore service,
            MethodTransaction transaction,
            Inbox inbox,
            Reporter reporter,
            BackgroundCompletions completions) {
        this.service = service;
        this.transaction = transaction;
        this.inbox = inbox;
        this.reporter = reporter;
        mayCompleteLater = completions.rule(service.client(), service.topic());
    }

    @Override
    public Attempt begin(List<Message> messages) {
        inbox.requireUsable();
        ClaimAttempt claims = service.begin(messages);
        try {
            return decide(claims);
        } catch (RuntimeException | Error error) {

            claims.releaseUnstarted();
            throw error;
        }
    }

    private Attempt decide(ClaimAttempt claims) {
        List<Verdict> verdicts = new ArrayList<>(claims.verdicts());
        InboxKeyFactory factory = new InboxKeyFactory(service.topic(), service.group(), inbox.pruneAtMs());
        Map<Integer, InboxKey> keys = new TreeMap<>();
        InboxLookup lookup = new InboxLookup();
        claims.decisions().forEach((position, decision) -> {
            // A topic in observe mode must skip nothing.
            if (decision instanceof Grant grant && grant.wouldBe().isEmpty()) keys.put(position, factory.of(grant));
            if (decision instanceof Refusal refusal) lookup.add(position, refusal, factory);
        });
        if (MethodTransaction.isActive() && claims.threadClaims().isInboxRepeat()) {
            inTransaction(own -> {
                        var key = claims.threadClaims().repeatedKey(own.connection());
                        own.endRead();
                        return key;
                    })
                    .ifPresent(key -> lookup.addRepeat(0, key));
        }
        if (!lookup.isEmpty()) keys.putAll(findLost(lookup, verdicts));
        if (keys.isEmpty() && !verdicts.contains(Verdict.RUN)) return claims.withVerdicts(verdicts);
        return inTransaction(own -> {
            InboxAttempt attempt = new InboxAttempt(claims, verdicts, own);
            attempt.insertKeys(keys, service);
            claims.decidedByInbox(attempt, mayCompleteLater);
            claims.onCompleted(() -> inbox.noteCompleted(attempt.unconfirmedRows()));
            return attempt;
        });
    }

    /** Unless the caller has a transaction, this uses one of its own, which needs no locks. */
    private Map<Integer, InboxKey> findLost(InboxLookup lookup, List<Verdict> verdicts) {
        Map<Integer, InboxKey> lost = inTransaction(own -> {
            InboxTable table = new InboxTable(own.connection());
            Map<Integer, InboxKey> found = lookup.findLost(table, verdicts, own.isCallers());
            own.endRead();
            return found;
        });
        reporter.lost(lost.size());
        return lost;
    }

    /** Begins or joins a transaction, and leaves it to the statements to end it unless they fail. */
    private <T> T inTransaction(Statements<T> statements) {
        KeyTransaction own = new KeyTransaction(transaction);
        try {
            return statements.run(own);
        } catch (SQLException error) {
            own.undo(error);
            inbox.noteFailure();
            throw own.endedCallersTransaction() ? DatabaseErrors.ofRollback(error) : DatabaseErrors.ofInbox(error);
        } catch (RuntimeException | Error error) {
            own.undo(error);
            throw error;
        }
    }
}

package dedup.spring;

import java.sql.SQLException;
import java.util.List;

/** Claims keys through the service, and inserts the granted ones into the inbox table in the method's transaction. */
final class InboxKeyStore implements KeyStore {
    private final ServiceKeyStore service;
    private final MethodTransaction transaction;
    private final Inbox inbox;

    InboxKeyStore(ServiceKeyStore service, MethodTransaction transaction, Inbox inbox) {
        this.service = service;
        this.transaction = transaction;
        this.inbox = inbox;
    }

    @Override
    public Attempt begin(List<Message> messages) {
        inbox.verifyAfterFailure();
        ClaimAttempt claims = service.begin(messages);
        if (!claims.verdicts().contains(Verdict.RUN)) return claims;
        try {
            return insert(claims);
        } catch (RuntimeException | Error error) {
            claims.releaseUnstarted("not started: the key could not be inserted into the inbox table");
            throw error;
        }
    }

    private Attempt insert(ClaimAttempt claims) {
        KeyTransaction keyTransaction = new KeyTransaction(transaction);
        try {
            InboxAttempt attempt = new InboxAttempt(claims, keyTransaction);
            attempt.insertKeys(service, inbox.pruneAtMs());
            return attempt;
        } catch (SQLException error) {
            keyTransaction.undo(error);
            inbox.noteFailure();
            throw DatabaseErrors.ofInbox(error);
        } catch (RuntimeException | Error error) {
            keyTransaction.undo(error);
            throw error;
        }
    }
}

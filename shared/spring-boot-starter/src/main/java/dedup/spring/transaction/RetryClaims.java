package dedup.spring.transaction;

import dedup.client.NoEffectException;
import dedup.spring.verdict.Causes;
import dedup.spring.verdict.Message;
import java.util.List;
import java.util.function.Supplier;

/** Lets the retries within one call share their claims, so that together they count as one attempt. */
public final class RetryClaims {
    private final boolean mayBeRetried;
    private List<Message> messages;
    /** The claims of the last attempt, if it failed with {@code failure}. */
    private ClaimAttempt failed;

    private Throwable failure;

    /** @param mayBeRetried true only if the caller will call {@link #endFailed} after the last retry */
    public RetryClaims(boolean mayBeRetried) {
        this.mayBeRetried = mayBeRetried;
    }

    /** Returns the previous attempt's claims if they are for the same messages, and otherwise new ones. */
    ClaimAttempt claim(List<Message> wanted, Supplier<ClaimAttempt> newClaims) {
        if (failed != null && !failed.hasEnded() && wanted.equals(messages)) {
            failed.threadClaims().onDemand(null);
            return failed;
        }
        endFailed();
        messages = wanted;
        return newClaims.get();
    }

    /** Keeps the claims until it is clear that no retry follows, or a fallback needs one of their keys. */
    void failUnlessRetried(ClaimAttempt claims, Throwable error) {
        // That exception speaks only for the innermost call that it has not left yet.
        if (!mayBeRetried || Causes.find(error, NoEffectException.class).isPresent()) {
            claims.fail(error);
            return;
        }
        failed = claims;
        failure = error;
        claims.threadClaims().onDemand(this::endFailed);
    }

    /** Ends claims that came from a failed attempt with that failure, because the method has started under them. */
    boolean failIfRetrying(ClaimAttempt claims) {
        if (claims != failed) return false;
        endFailed();
        return true;
    }

    public void endFailed() {
        ClaimAttempt claims = failed;
        failed = null;
        if (claims != null && !claims.hasEnded()) claims.fail(failure);
    }
}

package dedup.junit.memory;

import java.util.Locale;

/** The latest grant of a key. Times are Unix milliseconds. */
final class KeyRecord {
    enum State {
        /** Also after the lease has expired. */
        IN_PROGRESS,
        /** Open, but only the token of a verification can end it. */
        IN_DOUBT,
        DONE,
        RELEASED;

        @Override
        public String toString() {
            return name().toLowerCase(Locale.ROOT);
        }
    }

    /**
     * @param tokenFence the record takes it only with the verifier's result
     * @param endsMs the end of its lease, or the time at which it failed
     */
    record Verification(String tokenFence, String requestId, String owner, boolean isOpen, long endsMs) {
        Verification until(long timeMs, boolean staysOpen) {
            return new Verification(tokenFence, requestId, owner, staysOpen, timeMs);
        }
    }

    String keyId;
    String fence;
    State state;
    long attempt;
    long firstSeenMs;
    long expiresMs;
    /** The end of the lease, or the time of the completion or release. */
    long endsMs;

    String requestId;
    boolean isCheck;
    String fingerprint;
    String owner;
    /** The attempt before this one, which a {@code not_started} release restores. */
    KeyRecord replaced;

    boolean failed;
    String note;
    Result result;
    String inboxReceipt;
    Verification verification;

    /** The latest verification of the present doubt, or null. */
    Verification lastVerification() {
        return state == State.IN_DOUBT ? verification : null;
    }

    /** Whether a token can end a verification, whose lease may have expired. */
    boolean isVerifying() {
        return lastVerification() != null && verification.isOpen();
    }

    boolean hasActiveVerifier(long nowMs) {
        return isVerifying() && nowMs < verification.endsMs();
    }

    /** The fence in the key's latest claim token. */
    String tokenFence() {
        return lastVerification() == null ? fence : verification.tokenFence();
    }

    long leaseEndMs() {
        return isVerifying() ? verification.endsMs() : endsMs;
    }

    /** Returns the attempt that follows a verification, under the fence of the verifier's token. */
    KeyRecord nextAttempt(long nowMs, long windowMs) {
        KeyRecord next = new KeyRecord();
        next.keyId = keyId;
        next.fence = tokenFence();
        next.state = State.IN_PROGRESS;
        next.attempt = attempt + 1;
        next.firstSeenMs = nowMs;
        next.expiresMs = Math.max(expiresMs, Policy.after(nowMs, windowMs));
        next.requestId = verification.requestId();
        next.fingerprint = fingerprint;
        next.owner = verification.owner();
        next.replaced = this;
        return next;
    }

    boolean isOpen() {
        return state == State.IN_PROGRESS || state == State.IN_DOUBT;
    }

    long windowMs() {
        return expiresMs - firstSeenMs;
    }

    String outcome() {
        return failed ? "failed" : "succeeded";
    }

    /** The result that duplicates receive, or null. */
    Object storedResult() {
        return result == null || result.isTooLarge() ? null : result.fields();
    }
}

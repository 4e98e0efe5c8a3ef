package dedup.spring;

import dedup.client.StoredResult;
import java.util.Optional;

/** Thrown if a retry of an {@link Idempotent} method cannot succeed. Move the message to a dead-letter queue. */
public final class MessageRejectedException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** Why the call was rejected. */
    public enum Reason {
        /** The key is null, blank or otherwise invalid, or another expression cannot use the message. */
        INVALID_KEY,
        /** The key was used with another fingerprint. */
        MISMATCH,
        /** The message is older than the topic's window. */
        OUTSIDE_WINDOW,
        /** The key has used up the topic's {@code max_attempts}. */
        EXHAUSTED,
        /** The method threw {@link dedup.client.FailedForGoodException}, in this call or an earlier one. */
        FAILED,
        /**
         * The key was processed, but its return value was not stored or cannot be read.
         *
         * <p>The method does not run again. Dead-letter the message, because the caller's later steps may not have run.
         */
        RESULT_UNAVAILABLE
    }

    private final Reason reason;
    private final StoredResult result;

    public MessageRejectedException(Reason reason, String message, StoredResult result, Throwable cause) {
        super(message, cause);
        this.reason = reason;
        this.result = result;
    }

    public Reason reason() {
        return reason;
    }

    /** The result of a permanent failure, if one was stored. */
    public Optional<StoredResult> result() {
        return Optional.ofNullable(result);
    }
}

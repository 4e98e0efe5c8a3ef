package dedup.client;

import java.util.Optional;

/** Thrown by a handler whose work can never succeed: the key is completed as failed, and is not tried again. */
public final class FailedForGoodException extends Exception {
    private static final long serialVersionUID = 1;

    private final StoredResult result;

    public FailedForGoodException(String reason) {
        this(reason, null);
    }

    /** @param result what duplicates get back; the reason if null */
    public FailedForGoodException(String reason, StoredResult result) {
        super(reason);
        this.result = result;
    }

    /** What duplicates receive. */
    public Optional<StoredResult> result() {
        return Optional.ofNullable(result).or(() -> StoredResult.of(getMessage()));
    }
}

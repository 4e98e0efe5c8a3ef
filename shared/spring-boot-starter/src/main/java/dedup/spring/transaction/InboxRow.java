package dedup.spring.transaction;

import dedup.client.StoredResult;

/**
 * A row of the inbox table. Once committed, it proves that the method's writes were committed too.
 *
 * @param id {@code key_id} in hex
 * @param attemptId the key's generation, followed by 40 random bits
 * @param expiresAtMs null if the window never ends
 * @param result null if none is stored
 */
record InboxRow(String id, long attemptId, long grantedAtMs, Long expiresAtMs, long pruneAtMs, StoredResult result) {
    /** Added to the prune time of a stable row. It hides the row from pruners that keep no watermark. */
    static final long STABLE_OFFSET = 7_000_000_000_000_000_000L;

    static final int RANDOM_BITS = 40;

    boolean isStable() {
        return pruneAtMs >= STABLE_OFFSET;
    }

    long keptUntilMs() {
        return isStable() ? pruneAtMs - STABLE_OFFSET : pruneAtMs;
    }

    long generation() {
        return attemptId >>> RANDOM_BITS;
    }

    /** The Python client inserts a row as expired, and corrects that when its handler has finished. */
    boolean isExpiredAt(long timeMs) {
        return expiresAtMs != null && expiresAtMs <= timeMs;
    }
}

package dedup.spring;

import dedup.client.StoredResult;
import java.time.Instant;
import java.util.Optional;

/**
 * A row of the inbox table. Once committed, it proves that the method's writes were committed too.
 *
 * @param expiresAtMs null if the window never ends
 * @param result null if none is stored
 */
record InboxRow(long attemptId, long grantedAtMs, Long expiresAtMs, StoredResult result) {
    /**
     * Whether the key's window ended, or an operator forgot it, between this row's grant and the given one. The attempt
     * number cannot show that: it also restarts after a restore, and rises if the first attempt after a forget fails.
     */
    boolean isOutdatedFor(InboxKey grant, Optional<Instant> forgottenAt) {
        return expiresAtMs != null && expiresAtMs <= grant.grantedAtMs()
                || forgottenAt
                        .map(Instant::toEpochMilli)
                        .filter(atMs -> grantedAtMs < atMs && atMs <= grant.grantedAtMs())
                        .isPresent();
    }
}

package dedup.spring.transaction;

import java.time.Instant;
import java.util.Optional;

/**
 * A key and the row to insert for it. The row's grant and expiry times come from the clock of the key's home.
 *
 * @param row the stable row, whose id does not depend on the service's data
 * @param claimRowId the grant's {@code key_id}, which is the only id of a key that release 0.2.0 stored. Null unless the
 *     key is granted
 * @param keptUntilMsMin null for a grant. Otherwise, rows that are pruned earlier belong to a previous life of the key
 */
record InboxKey(String key, InboxRow row, String claimRowId, Long keptUntilMsMin) {
    /** If the window equals the retention, their ends differ only by the skew of two clocks. */
    private static final long CONFIRMATION_GAIN_MS_MIN = 60_000;

    boolean isGranted() {
        return keptUntilMsMin == null;
    }

    /** Whether a confirmation would let the pruner delete this key's stable row sooner. */
    boolean needsConfirmation(InboxRow stable) {
        // The receipt refers to that row, so it must not expire before the grant.
        return stable.keptUntilMs() > row.grantedAtMs()
                && !stable.isExpiredAt(stable.keptUntilMs() + CONFIRMATION_GAIN_MS_MIN);
    }

    /** This key, for a call that follows the one that inserted its row. */
    InboxKey repeated() {
        return new InboxKey(key, row, null, row.keptUntilMs());
    }

    /**
     * Whether an existing row shows that the work is done. For a grant, it does not if the key's window has ended since,
     * or an operator has forgotten the key. The attempt number cannot show that: it also restarts after a restore, and
     * rises if the first attempt after a forget fails.
     */
    boolean isProvenBy(InboxRow found, Optional<Instant> forgottenAt) {
        long grantedAtMs = row.grantedAtMs();
        if (found.isExpiredAt(grantedAtMs)) return false;
        if (!isGranted()) return found.keptUntilMs() >= keptUntilMsMin;
        // A forget-all changes a claim row's id instead. An emptied service starts again at generation 0.
        if (found.isStable() && row.generation() != 0 && found.generation() != row.generation()) return false;
        return forgottenAt
                .map(Instant::toEpochMilli)
                .filter(atMs -> found.grantedAtMs() < atMs && atMs <= grantedAtMs)
                .isEmpty();
    }
}

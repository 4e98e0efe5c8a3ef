package dedup.spring;

import dedup.client.Grant;
import java.time.Instant;

/**
 * A granted key, as the inbox table stores it. The times come from the clock of the key's home.
 *
 * @param id the service's digest of the topic, group and key, in hex
 * @param expiresAtMs null if the window never ends
 */
record InboxKey(String key, String id, long grantedAtMs, Long expiresAtMs) {
    static InboxKey of(Grant grant) {
        if (!(grant.raw().get("key_id") instanceof String id)) {
            throw Verdicts.misconfigured("INBOX mode needs dedup 0.2.0 or later; upgrade the service", null);
        }
        return new InboxKey(grant.key(), id, timeMs(grant, "first_seen_at"), timeMs(grant, "expires_at"));
    }

    private static Long timeMs(Grant grant, String field) {
        return grant.raw().get(field) instanceof String time
                ? Instant.parse(time).toEpochMilli()
                : null;
    }
}

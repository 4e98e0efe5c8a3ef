package dedup.spring.transaction;

import dedup.client.Grant;
import dedup.client.Refusal;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.security.SecureRandom;
import java.time.Instant;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.Map;

/** Turns the service's decisions into the rows of one attempt. */
final class InboxKeyFactory {
    private static final SecureRandom RANDOM = new SecureRandom();

    private final String scope;
    private final long pruneAtMs;
    /** Identifies this attempt's rows, because MySQL's insert cannot return them. */
    private final long randomBits = RANDOM.nextLong() >>> Long.SIZE - InboxRow.RANDOM_BITS;

    private final MessageDigest sha256;
    /** The keys of a batch share a few times, and parsing one is slow. */
    private final Map<String, Long> parsedTimes = new HashMap<>();

    InboxKeyFactory(String topic, String group, long pruneAtMs) {
        scope = topic + '\0' + group + '\0';
        this.pruneAtMs = pruneAtMs;
        try {
            sha256 = MessageDigest.getInstance("SHA-256");
        } catch (NoSuchAlgorithmException impossible) {
            throw new IllegalStateException("every Java platform has SHA-256", impossible);
        }
    }

    InboxKey of(Grant grant) {
        Map<String, Object> fields = grant.raw();
        return new InboxKey(grant.key(), stableRow(fields, pruneAtMs), (String) fields.get("key_id"), null);
    }

    /** The row must last as long as the key's receipt says, even if the retention is shorter by now. */
    InboxKey of(Refusal refusal, long keptUntilMs) {
        InboxRow row = stableRow(refusal.raw(), Math.max(pruneAtMs, keptUntilMs));
        return new InboxKey((String) refusal.raw().get("key"), row, null, keptUntilMs);
    }

    private InboxRow stableRow(Map<String, Object> fields, long keptUntilMs) {
        byte[] digest = sha256.digest((scope + fields.get("key")).getBytes(StandardCharsets.UTF_8));
        long generation = fields.get("generation") instanceof Number number ? number.longValue() : 0;
        return new InboxRow(
                HexFormat.of().formatHex(digest, 0, 16),
                generation << InboxRow.RANDOM_BITS | randomBits,
                timeMs(fields.get("first_seen_at")),
                timeMs(fields.get("expires_at")),
                InboxRow.STABLE_OFFSET + keptUntilMs,
                null);
    }

    private Long timeMs(Object field) {
        return field instanceof String time
                ? parsedTimes.computeIfAbsent(time, text -> Instant.parse(text).toEpochMilli())
                : null;
    }
}

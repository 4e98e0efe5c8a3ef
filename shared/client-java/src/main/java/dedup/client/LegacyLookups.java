package dedup.client;

import java.time.Duration;
import java.util.Map;
import java.util.Optional;

/** Looks up keys of earlier formats, unless the service has reported that the topic is newer than those formats. */
final class LegacyLookups {
    /** An import can bring older keys into a topic, so the lookups resume after this time. */
    private static final Duration PAUSE = Duration.ofSeconds(10);

    private final DedupClient client;
    private final String topic;
    private volatile long resumeNanos = System.nanoTime();

    LegacyLookups(DedupClient client, String topic) {
        this.client = client;
        this.topic = topic;
    }

    /** Returns the lookup's response, or nothing if the topic holds no keys of earlier formats. */
    Optional<Map<String, Object>> find(String key) throws DedupException {
        if (System.nanoTime() - resumeNanos < 0) return Optional.empty();
        Map<String, Object> found = client.lookup(topic, key, null);
        if (!Boolean.FALSE.equals(found.get("legacy_topic"))) return Optional.of(found);
        resumeNanos = System.nanoTime() + PAUSE.toNanos();
        return Optional.empty();
    }
}

package dedup.spring.topic;

import dedup.client.DedupClient;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.commons.logging.LogFactory;

/** A topic's policy, for callers that must not wait for it. It is read in the background, and only while in use. */
public final class RecentPolicy {
    private static final Duration REFRESH_AFTER = Duration.ofSeconds(2);
    /** A changed policy takes effect within this time, even if the refresh hangs. */
    private static final Duration AGE_MAX = Duration.ofSeconds(5);

    /** @param policy empty if the request failed */
    private record Reading(Optional<Map<String, Object>> policy, long requestedAtNs) {
        boolean isOlderThan(Duration age) {
            return System.nanoTime() - requestedAtNs >= age.toNanos();
        }
    }

    private final DedupClient client;
    private final String topic;
    private final AtomicBoolean refreshing = new AtomicBoolean();
    private volatile Reading last = new Reading(Optional.empty(), System.nanoTime() - AGE_MAX.toNanos());

    public RecentPolicy(DedupClient client, String topic) {
        this.client = client.failFast();
        this.topic = topic;
    }

    /** Empty at first, after an idle period, and while the service does not return the policy. */
    public Optional<Map<String, Object>> get() {
        Reading reading = last;
        if (reading.isOlderThan(REFRESH_AFTER) && refreshing.compareAndSet(false, true)) {
            Thread.ofVirtual().name("dedup-policy").start(this::refresh);
        }
        return reading.isOlderThan(AGE_MAX) ? Optional.empty() : reading.policy();
    }

    private void refresh() {
        long requestedAtNs = System.nanoTime();
        try {
            last = new Reading(Optional.of(client.getTopic(topic)), requestedAtNs);
        } catch (RuntimeException error) {
            last = new Reading(Optional.empty(), requestedAtNs);
            LogFactory.getLog(RecentPolicy.class).debug("Cannot read the dedup topic '" + topic + "'", error);
        } finally {
            refreshing.set(false);
        }
    }
}

package dedup.client;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicLong;

/** Reports webhook deliveries without an id, which usually mean that the wrong source is configured. */
final class MissingIds {
    private static final long WARNING_INTERVAL_NS = Duration.ofMinutes(1).toNanos();
    private static final System.Logger LOG = System.getLogger("dedup.client");

    private final AtomicLong count = new AtomicLong();
    private final AtomicLong quietUntilNs = new AtomicLong(System.nanoTime());

    void report(String topic, String source) {
        long total = count.incrementAndGet();
        long untilNs = quietUntilNs.get();
        long nowNs = System.nanoTime();
        if (nowNs - untilNs < 0 || !quietUntilNs.compareAndSet(untilNs, nowNs + WARNING_INTERVAL_NS)) return;
        LOG.log(
                Level.WARNING,
                "a webhook delivery for topic " + topic + " has no " + source + " and cannot be deduplicated (" + total
                        + " without an id so far); check where the sender puts its id");
    }
}

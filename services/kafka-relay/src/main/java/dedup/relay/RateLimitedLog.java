package dedup.relay;

import java.time.Duration;
import org.slf4j.Logger;

/** Logs at most one warning every ten seconds, for events that can happen once per record. */
final class RateLimitedLog {
    private static final Duration INTERVAL = Duration.ofSeconds(10);

    private final Logger log;
    private long nextAtNanos = System.nanoTime();

    RateLimitedLog(Logger log) {
        this.log = log;
    }

    void warn(String format, Object... arguments) {
        long now = System.nanoTime();
        if (now - nextAtNanos >= 0) {
            nextAtNanos = now + INTERVAL.toNanos();
            log.warn(format, arguments);
        }
    }
}

package dedup.relay;

import java.time.Duration;
import java.util.concurrent.ThreadLocalRandom;
import org.apache.kafka.common.KafkaException;

/** Decides whether and when to reconnect after a Kafka error. */
final class Reconnects {
    /** Amazon MSK reports throttled connections as failed authentication, and rotated credentials can arrive late. */
    static final Duration AUTHENTICATION_RETRY_MAX = Duration.ofMinutes(5);

    private static final Duration PAUSE = Duration.ofSeconds(1);
    private static final Duration PAUSE_MAX = Duration.ofSeconds(15);
    /** An authentication failure after a longer gap starts a new period of retries. */
    private static final Duration GAP_MAX = Duration.ofSeconds(90);

    private boolean connectedBefore;
    private Long firstRejectionNanos;
    private long lastRejectionNanos;

    /** Records that the settings have worked. */
    void connected() {
        connectedBefore = true;
    }

    /** Returns the time to wait before reconnecting, or throws {@link FatalException}. */
    Duration pauseAfter(KafkaException error, long nowNanos) {
        if (KafkaErrors.isThrottling(error) || (connectedBefore && KafkaErrors.isAuthenticationFailure(error))) {
            if (firstRejectionNanos == null || nowNanos - lastRejectionNanos > GAP_MAX.toNanos()) {
                firstRejectionNanos = nowNanos;
            }
            lastRejectionNanos = nowNanos;
            long failingNanos = nowNanos - firstRejectionNanos;
            if (failingNanos < AUTHENTICATION_RETRY_MAX.toNanos()) {
                // Instances that were throttled together must not return together.
                long extraNanos = Math.min(failingNanos, PAUSE_MAX.minus(PAUSE).toNanos());
                return PAUSE.plusNanos(ThreadLocalRandom.current().nextLong(extraNanos + 1));
            }
        }
        KafkaErrors.throwIfFatal(error, connectedBefore);
        return PAUSE;
    }
}

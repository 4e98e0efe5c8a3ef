package dedup.relay;

import java.time.Duration;
import java.time.Instant;

/**
 * The target's time-based retention. Kafka counts it from a record's own timestamp, which the relay keeps.
 *
 * @param ms negative if records do not expire
 */
record Retention(long ms) {
    /** The target's consumers need time to read a record: a tenth of the retention, but at most this. */
    private static final Duration READING_TIME_MAX = Duration.ofHours(1);

    /** A record without a timestamp gets the current time. */
    boolean wouldExpire(long timestampMs, long nowMs) {
        return ms >= 0 && timestampMs >= 0 && nowMs - timestampMs > ms - Math.min(ms / 10, READING_TIME_MAX.toMillis());
    }

    /** Replaces the forwarding of a record that Kafka could delete before it is read. */
    Action review(Pending pending, Action action, Options options) {
        long timestamp = pending.record().timestamp();
        if (action.kind() != Action.Kind.FORWARD || !wouldExpire(timestamp, System.currentTimeMillis())) {
            return action;
        }
        String problem = "its timestamp %s is too old for %s, which has retention.ms=%d"
                .formatted(Instant.ofEpochMilli(timestamp), options.target, ms);
        if (options.deadLetterExpired) {
            return Action.deadLetter("expired", problem);
        }
        return Action.stop(("Kafka could delete the copy of %s before it is read: %s. Raise retention.ms and restart "
                        + "the relay, or restart with --dead-letter-expired to send such records to %s.")
                .formatted(pending.origin(), problem, options.deadLetter));
    }
}

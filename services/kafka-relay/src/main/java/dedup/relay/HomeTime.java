package dedup.relay;

import java.time.Duration;
import java.time.Instant;
import java.time.format.DateTimeParseException;

/** A time by the clock of one of the service's homes, in milliseconds since 1970. */
record HomeTime(String home, long ms) {
    /** As a lower bound, it proves nothing. */
    static final HomeTime UNKNOWN = new HomeTime("", 0);

    /** Each home has its own clock. Homes are assumed to agree within this time. */
    private static final Duration SKEW_MAX = Duration.ofMinutes(1);

    /** Reads two fields of a response. Returns {@link #UNKNOWN} if either is missing or malformed. */
    static HomeTime parse(Object home, Object time) {
        try {
            return home instanceof String name && time instanceof String text
                    ? new HomeTime(name, Instant.parse(text).toEpochMilli())
                    : UNKNOWN;
        } catch (DateTimeParseException malformed) {
            return UNKNOWN;
        }
    }

    boolean isKnown() {
        return !equals(UNKNOWN);
    }

    boolean isCertainlyBefore(HomeTime other) {
        long marginMs = home.equals(other.home) ? 0 : SKEW_MAX.toMillis();
        return isKnown() && other.isKnown() && ms + marginMs < other.ms;
    }
}

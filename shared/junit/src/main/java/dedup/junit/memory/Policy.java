package dedup.junit.memory;

import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/** A topic's settings. The regions can be null, and are only reported back: they do not affect keys. */
record Policy(
        long windowMs,
        long leaseMs,
        long leaseMaxMs,
        long maxAttempts,
        boolean holdsOnFailure,
        String defaultRegion,
        String pinnedRegion) {
    /** The length of an endless window, and the time at which it ends. */
    static final long FOREVER = (1L << 53) - 1;

    static final Policy DEFAULT = new Policy(FieldRules.DAY_MS, 30_000, FieldRules.DAY_MS, 0, false, null, null);

    /** Only the defaults of these settings are supported. */
    private static final Map<String, Object> FIXED = Map.of(
            "keep_key", "open",
            "keys", "any",
            "token_lifetime_ms", 1_800_000L,
            "mode", "enforce",
            "consistency", "strong");

    static Request parseRequest(Object body) {
        String[] settings = Stream.concat(
                        DEFAULT.describe().names().stream(), Stream.of("default_region", "pinned_region"))
                .toArray(String[]::new);
        return Request.parse(body, List.of("window_ms"), settings);
    }

    static void checkSupported(Request given) {
        FIXED.forEach((name, fixed) -> {
            Object value = given.fields().getOrDefault(name, fixed);
            if (!value.equals(fixed)) throw Rejection.unsupported("the policy " + name + ": " + value);
        });
    }

    static Policy of(Request given) {
        long leaseMaxMs = given.number("lease_max_ms", DEFAULT.leaseMaxMs);
        long leaseMs = given.number("lease_ms", Math.min(DEFAULT.leaseMs, leaseMaxMs));
        FieldRules.checkRange("lease_ms", leaseMs, FieldRules.LEASE_MS_MIN, leaseMaxMs);
        boolean holdsOnFailure = "hold".equals(given.text("on_failure"));
        if (given.has("default_region") && given.has("pinned_region")) {
            throw Rejection.invalid("pinned_region", "cannot be combined with default_region; set one of them");
        }
        long maxAttempts = given.number("max_attempts", 0);
        return new Policy(
                given.windowMs(0),
                leaseMs,
                leaseMaxMs,
                maxAttempts,
                holdsOnFailure,
                given.text("default_region"),
                given.text("pinned_region"));
    }

    /** Returns a copy with the other's {@code on_failure} and {@code max_attempts}. */
    Policy withFailureRulesOf(Policy other) {
        return new Policy(
                windowMs, leaseMs, leaseMaxMs, other.maxAttempts, other.holdsOnFailure, defaultRegion, pinnedRegion);
    }

    /** Returns the lease that the request names, or else the topic's. */
    long leaseMs(Request request) {
        return request.number("lease_ms", leaseMs);
    }

    void checkLease(Request request) {
        FieldRules.checkRange("lease_ms", leaseMs(request), FieldRules.LEASE_MS_MIN, leaseMaxMs);
    }

    Reply describe() {
        Reply reply = new Reply()
                .with("window_ms", windowMs == FOREVER ? "forever" : windowMs)
                .with("lease_ms", leaseMs)
                .with("lease_max_ms", leaseMaxMs)
                .with("max_attempts", maxAttempts)
                .with("on_failure", holdsOnFailure ? "hold" : "retry")
                .with("default_region", defaultRegion)
                .with("pinned_region", pinnedRegion);
        FIXED.forEach(reply::with);
        return reply;
    }

    static long after(long nowMs, long durationMs) {
        return Math.min(nowMs + durationMs, FOREVER);
    }
}

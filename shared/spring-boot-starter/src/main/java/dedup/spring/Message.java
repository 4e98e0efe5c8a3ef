package dedup.spring;

import java.time.Instant;

/**
 * The identity of one message.
 *
 * @param fingerprint null if the method has no fingerprint expression
 * @param sentAt null if the time is unknown
 */
record Message(String key, String fingerprint, Instant sentAt) {}

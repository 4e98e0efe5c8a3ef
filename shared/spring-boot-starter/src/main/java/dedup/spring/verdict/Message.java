package dedup.spring.verdict;

import java.time.Instant;

/**
 * The identity of one message.
 *
 * @param fingerprint null if the method has no fingerprint expression
 * @param formerFingerprint the fingerprint that earlier releases stored for this payload, or null if it is the same
 * @param sentAt null if the time is unknown
 */
public record Message(String key, String fingerprint, String formerFingerprint, Instant sentAt) {
    public Message withFormerFingerprint() {
        return new Message(key, formerFingerprint, null, sentAt);
    }
}

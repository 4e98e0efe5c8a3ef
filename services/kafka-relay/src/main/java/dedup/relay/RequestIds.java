package dedup.relay;

import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.Arrays;
import java.util.Base64;
import org.apache.kafka.common.Uuid;

/**
 * Derives a record's request id from its position, so that checking it again after a crash returns {@code first} again.
 * Kafka's transactions ensure that only one attempt commits.
 *
 * <p>The format must never change: an upgraded relay would drop the records that the old one checked but did not commit.
 */
final class RequestIds {
    private static final int DIGEST_BYTES = 16;

    private final String prefix;

    RequestIds(String clusterId, Uuid topicId) {
        // A cluster id can have any length, and a request id has at most 128 bytes.
        byte[] digest = sha256().digest((clusterId + "/" + topicId).getBytes(StandardCharsets.UTF_8));
        prefix = Base64.getUrlEncoder().withoutPadding().encodeToString(Arrays.copyOf(digest, DIGEST_BYTES));
    }

    String of(int partition, long offset) {
        return prefix + ":" + partition + ":" + offset;
    }

    static MessageDigest sha256() {
        try {
            return MessageDigest.getInstance("SHA-256");
        } catch (NoSuchAlgorithmException error) {
            throw new IllegalStateException("every JDK has SHA-256", error);
        }
    }
}

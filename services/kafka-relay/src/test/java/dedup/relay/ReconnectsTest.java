package dedup.relay;

import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.errors.SaslAuthenticationException;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.junit.jupiter.api.Test;

class ReconnectsTest {
    private static final KafkaException REJECTED = new KafkaException(new SaslAuthenticationException("denied"));
    private static final long LIMIT_SECONDS = Reconnects.AUTHENTICATION_RETRY_MAX.toSeconds();

    private final Reconnects reconnects = new Reconnects();

    private void retriesUntilTheLimit(KafkaException error, long startSeconds) {
        for (long second = 0; second < LIMIT_SECONDS; second += 10) {
            long pauseMs = pauseAt(error, startSeconds + second).toMillis();
            assertTrue(pauseMs >= 1_000 && pauseMs <= 15_000, () -> pauseMs + " ms");
        }
    }

    private Duration pauseAt(KafkaException error, long seconds) {
        return reconnects.pauseAfter(error, Duration.ofSeconds(seconds).toNanos());
    }

    @Test
    void credentialsThatNeverWorkedAreFatalAtOnce() {
        assertThrows(FatalException.class, () -> pauseAt(REJECTED, 0));
    }

    @Test
    void credentialsThatWorkedAreRetriedForALimitedTime() {
        reconnects.connected();
        retriesUntilTheLimit(REJECTED, 0);
        assertThrows(FatalException.class, () -> pauseAt(REJECTED, LIMIT_SECONDS));
    }

    @Test
    void aRecoveryRenewsTheLimit() {
        reconnects.connected();
        retriesUntilTheLimit(REJECTED, 0);
        retriesUntilTheLimit(REJECTED, 2 * LIMIT_SECONDS);
    }

    @Test
    void throttlingIsRetriedEvenAtStartup() {
        KafkaException throttled = new SaslAuthenticationException("[1]: Too many connects");
        retriesUntilTheLimit(throttled, 0);
        assertThrows(FatalException.class, () -> pauseAt(throttled, LIMIT_SECONDS));
    }

    @Test
    void aMissingAclStaysFatal() {
        reconnects.connected();
        assertThrows(FatalException.class, () -> pauseAt(new TopicAuthorizationException("denied"), 0));
    }
}

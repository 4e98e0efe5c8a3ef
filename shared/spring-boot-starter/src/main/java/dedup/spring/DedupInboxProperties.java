package dedup.spring;

import java.time.Duration;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.util.Assert;

/**
 * Settings of {@link Idempotent.Mode#INBOX}.
 *
 * @param retention How long the inbox table keeps a key. It must exceed the time from a crash to the redelivery.
 */
@ConfigurationProperties("dedup.inbox")
public record DedupInboxProperties(@DefaultValue("7d") Duration retention) {
    public DedupInboxProperties {
        Assert.isTrue(
                retention.toSeconds() >= 1 && retention.compareTo(Duration.ofDays(365)) <= 0,
                "dedup.inbox.retention must be between 1s and 365d");
    }
}

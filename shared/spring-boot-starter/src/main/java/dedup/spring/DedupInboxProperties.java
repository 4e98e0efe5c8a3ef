package dedup.spring;

import java.time.Duration;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.util.Assert;

/**
 * Settings of {@link Idempotent.Mode#INBOX}.
 *
 * @param retention How long the inbox table keeps a key at least. A row stays longer until the service has its key's
 *     completion, or the key's window ends.
 */
@ConfigurationProperties("dedup.inbox")
public record DedupInboxProperties(@DefaultValue("7d") Duration retention) {
    public DedupInboxProperties {
        Assert.isTrue(
                retention.toSeconds() >= 1 && retention.compareTo(Duration.ofDays(365)) <= 0,
                "dedup.inbox.retention must be between 1s and 365d");
    }
}

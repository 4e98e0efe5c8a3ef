package dedup.spring.web;

import java.time.Duration;
import java.util.List;
import java.util.Set;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.boot.context.properties.bind.Name;
import org.springframework.util.Assert;
import org.springframework.util.StringUtils;
import org.springframework.util.unit.DataSize;

/**
 * Settings of the servlet filter.
 *
 * @param topic Topic that stores the keys of HTTP requests. Setting it enables the filter.
 * @param paths Spring path patterns to deduplicate, relative to the context path.
 * @param required Whether a POST or PATCH request without a key gets 400.
 * @param callerHeader Header that identifies the client. By default, the authenticated principal does.
 * @param keyHeader Header with a webhook's delivery id, used instead of Idempotency-Key.
 * @param keyJson JSON Pointer to a webhook's delivery id, used instead of Idempotency-Key.
 * @param releaseOn Response statuses after which a retry runs again. 307 and 308 always apply.
 * @param waitTime How long a duplicate waits for the first request before it gets 409.
 * @param maxRequestSize Largest request body that the filter reads. A larger request gets 413.
 * @param maxResponseSize Largest response body that the filter buffers. A larger one is sent but not stored.
 */
@ConfigurationProperties("dedup.http")
public record DedupHttpProperties(
        String topic,
        @DefaultValue("/**") List<String> paths,
        @DefaultValue("false") boolean required,
        String callerHeader,
        String keyHeader,
        String keyJson,

        @DefaultValue({"401", "403", "408", "425", "429", "503"})
        Set<Integer> releaseOn,

        @Name("wait") @DefaultValue("5s") Duration waitTime,
        @DefaultValue("1MB") DataSize maxRequestSize,
        @DefaultValue("1MB") DataSize maxResponseSize) {
    static final String IDEMPOTENCY_KEY = "Idempotency-Key";

    public DedupHttpProperties {
        Assert.hasText(topic, "dedup.http.topic must not be blank");
        Assert.isTrue(
                !paths.isEmpty() && paths.stream().allMatch(path -> path.startsWith("/")),
                "dedup.http.paths must list patterns that start with /");
        Assert.isTrue(
                callerHeader == null || StringUtils.hasText(callerHeader),
                "dedup.http.caller-header must not be blank");
        Assert.isTrue(
                keyHeader == null || keyJson == null, "set only one of dedup.http.key-header and dedup.http.key-json");
        Assert.isTrue(
                releaseOn.stream().allMatch(status -> status >= 300 && status <= 599),
                "dedup.http.release-on must list statuses from 300 to 599");
        Assert.isTrue(!waitTime.isNegative(), "dedup.http.wait must not be negative");
        requireBufferSize(maxRequestSize, "dedup.http.max-request-size");
        requireBufferSize(maxResponseSize, "dedup.http.max-response-size");
    }

    boolean isWebhook() {
        return keyJson != null || (keyHeader != null && !keyHeader.equalsIgnoreCase(IDEMPOTENCY_KEY));
    }

    /** Whether the client releases the key after a response with this status. */
    boolean releases(int status) {
        return isWebhook() ? status / 100 != 2 : status == 307 || status == 308 || releaseOn.contains(status);
    }

    private static void requireBufferSize(DataSize size, String name) {
        Assert.isTrue(
                size.toBytes() > 0 && size.compareTo(DataSize.ofGigabytes(1)) <= 0, name + " must be from 1B to 1GB");
    }
}

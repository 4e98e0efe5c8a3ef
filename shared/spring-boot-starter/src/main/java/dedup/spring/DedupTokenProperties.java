package dedup.spring;

import org.springframework.boot.context.properties.ConfigurationProperties;

/**
 * Separate from {@link DedupProperties}, whose components are part of the public API.
 *
 * @param tokenFile File that holds the bearer token. It is read again after a 401, and at least once a minute.
 */
@ConfigurationProperties("dedup")
public record DedupTokenProperties(String tokenFile) {
    public DedupTokenProperties {
        tokenFile = tokenFile == null || tokenFile.isBlank() ? null : tokenFile;
    }
}

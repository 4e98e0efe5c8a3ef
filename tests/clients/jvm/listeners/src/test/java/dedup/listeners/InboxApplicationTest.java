package dedup.listeners;

import static org.assertj.core.api.Assertions.assertThat;

import dedup.client.Claim;
import dedup.client.Grant;
import dedup.client.ReleaseKind;
import dedup.client.StoredResult;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.HexFormat;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.springframework.context.ConfigurableApplicationContext;

/** An application in inbox mode, with a database of its own. */
abstract class InboxApplicationTest extends ApplicationTest {
    final String server;
    final InboxDatabase own;
    ConfigurableApplicationContext application;
    Deposits deposits;

    InboxApplicationTest(String server) {
        this.server = server;
        own = new InboxDatabase(server, name);
        properties.putAll(own.properties);
        createTopic();
    }

    @BeforeEach
    void throwWhenBlocked() {
        actAsWebRequest();
    }

    @AfterEach
    void closeDatabase() {
        stopApplications();
        own.close();
    }

    void start() {
        own.createInbox();
        startWith("");
    }

    void startWith(String features) {
        application = startApplication(JDBC + features, Deposits.class);
        deposits = application.getBean(Deposits.class);
        own.createEffects();
    }

    /** Leaves the same state as a crash between the commit and the completion. */
    String depositWithoutCompletion(String key) {
        work.during(key, () -> operate("force-release", Map.of("key", key)));
        return deposits.one(key);
    }

    /** Stores a key as release 0.2.0 did. Its next grant shows no earlier attempt, as after a restore of the service. */
    void insertClaimRow(String key) {
        Grant grant = (Grant) Servers.DEDUP.claim(name, Claim.of("eu:" + key));
        Servers.DEDUP.release(grant.claimToken(), null, ReleaseKind.NOT_STARTED);
        long grantedAtMs =
                Instant.parse((String) grant.raw().get("first_seen_at")).toEpochMilli();
        byte[] value = "\"earlier\"".getBytes(StandardCharsets.UTF_8);
        own.jdbc.update(
                "INSERT INTO dedup_inbox VALUES (?, 8242595043305725847, ?, NULL, ?, ?)",
                HexFormat.of().parseHex((String) grant.raw().get("key_id")),
                grantedAtMs,
                grantedAtMs + 86_400_000,
                new StoredResult(value, "application/json").serialize().getBytes(StandardCharsets.UTF_8));
    }

    /** Ages the rows, and has an application that prunes every second delete all but this many. */
    void pruneAfter(Duration time, int rowsMax) {
        own.jdbc.update("""
                UPDATE dedup_inbox SET granted_at_ms = granted_at_ms - %1$d, expires_at_ms = expires_at_ms - %1$d,
                    prune_at_ms = prune_at_ms - %1$d
                WHERE prune_at_ms < %2$d""".formatted(time.toMillis(), Long.MAX_VALUE));
        properties.put("dedup.inbox.retention", "1s");
        try (var _ = startApplication(JDBC, Deposits.class)) {
            eventually(() -> assertThat(own.inboxRows()).isLessThanOrEqualTo(rowsMax));
        }
    }

    /** Starts another worker on the key, and returns once it has sent its insert. */
    CompletableFuture<String> takeOver(String key) {
        int inserts = own.proxy.count("INTO dedup_inbox");
        operate("force-release", Map.of("key", key));
        CompletableFuture<String> successor = inBackground(() -> deposits.one(key));
        eventually(() -> assertThat(own.proxy.count("INTO dedup_inbox")).isGreaterThan(inserts));
        return successor;
    }
}

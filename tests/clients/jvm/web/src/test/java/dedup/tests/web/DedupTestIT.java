package dedup.tests.web;

import static org.assertj.core.api.Assertions.assertThat;

import dedup.client.Check;
import dedup.client.Claim;
import dedup.client.First;
import dedup.client.Grant;
import dedup.junit.DedupServer;
import dedup.junit.DedupTest;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.Map;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.RepeatedTest;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.test.context.SpringBootTest;

/** Each repetition would fail if the previous one had left a key or a policy behind. */
@DedupTest(region = "eu")
@SpringBootTest(
        classes = {TestApplication.class, Payments.class},
        properties = {
            "payments.topic=undeclared",
            "dedup.timeout=60s",
            "dedup.token-file=missing",
            "dedup.topics.declared.window=1h",
            "dedup.topics.declared.on-failure=hold",
            "dedup.topics.declared.default-region=eu"
        })
class DedupTestIT {
    @Autowired
    Payments payments;

    @Value("${dedup.test.jdbc-url}")
    String jdbcUrl;

    @RepeatedTest(2)
    void connectsTheApplicationToAPrivateService(DedupServer server) {
        assertThat(server.url()).isNotEqualTo(App.SERVICE_URL);
        assertThat(server.client().check("undeclared", Check.of("order-1"))).isInstanceOf(First.class);

        // A generation other than 0 makes the inbox rows of earlier test runs outdated.
        Grant grant = (Grant) server.client().claim("undeclared", Claim.of("order-3"));
        assertThat(grant.raw().get("generation")).isNotEqualTo(0L);

        payments.pay("order-2");

        assertThat(server.client().check("undeclared", Check.of("order-2"))).isNotInstanceOf(First.class);
    }

    @RepeatedTest(2)
    void exposesTheHomeDatabase() throws SQLException {
        try (Connection connection = DriverManager.getConnection(jdbcUrl);
                ResultSet first = connection.createStatement().executeQuery("SELECT dedup.is_first('declared', 'a')")) {
            assertThat(first.next() && first.getBoolean(1)).isTrue();
        }
    }

    @Nested
    class Policies {
        @BeforeAll
        static void observeATopic(DedupServer server) {
            server.client().putTopic("observed", Map.of("window_ms", 60_000, "mode", "observe"));
        }

        @RepeatedTest(2)
        void areRestoredToObserveMode(DedupServer server) {
            assertThat(server.client().getTopic("observed")).containsEntry("mode", "observe");
            server.client().putTopic("observed", Map.of("window_ms", 60_000, "on_failure", "hold"));
        }

        @RepeatedTest(2)
        void areRestored(DedupServer server) {
            assertThat(server.client().getTopic("declared"))
                    .containsEntry("window_ms", 3_600_000L)
                    .containsEntry("on_failure", "hold");
            server.client()
                    .putTopic("declared", Map.of("window_ms", 60_000, "on_failure", "retry", "default_region", "eu"));
        }

        @RepeatedTest(2)
        void areRestoredAlthoughAKeyIsHeld(DedupServer server) {
            assertThat(server.client().getTopic("undeclared")).containsEntry("on_failure", "retry");
            server.client().putTopic("undeclared", Map.of("window_ms", 60_000, "on_failure", "hold"));
            Grant grant = (Grant) server.client().claim("undeclared", Claim.of("held"));
            assertThat(server.client().release(grant.claimToken(), null).state())
                    .isEqualTo("in_doubt");
        }
    }
}

package dedup.listeners;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;

import com.zaxxer.hikari.HikariDataSource;
import dedup.client.DedupClient;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.Map;
import java.util.Objects;
import javax.sql.DataSource;
import org.springframework.jdbc.core.JdbcTemplate;

/** The servers that {@code python -m testkit} has started. */
final class Servers {
    static final DedupClient DEDUP = DedupClient.of(variable("DEDUP_URL"));

    /** A superuser's access to the application's database, without a proxy. */
    static final JdbcTemplate ADMIN = new JdbcTemplate(adminPool());

    static {
        String user = variable("DEDUP_JDBC_USER");
        ADMIN.execute("CREATE SCHEMA IF NOT EXISTS listeners AUTHORIZATION " + user);
        ADMIN.execute("CREATE TABLE IF NOT EXISTS listeners.effects (id bigserial, test text, body text)");
        ADMIN.execute("CREATE TABLE IF NOT EXISTS listeners.deferred (id text UNIQUE INITIALLY DEFERRED)");
        ADMIN.execute("ALTER TABLE listeners.effects OWNER TO " + user);
        ADMIN.execute("ALTER TABLE listeners.deferred OWNER TO " + user);
    }

    private Servers() {}

    static String variable(String name) {
        return Objects.requireNonNull(
                System.getenv(name), name + " is not set; run the tests with tests/clients/jvm/run.sh");
    }

    private static DataSource adminPool() {
        HikariDataSource pool = new HikariDataSource();
        pool.setJdbcUrl(variable("DEDUP_ADMIN_JDBC_URL"));
        pool.setMaximumPoolSize(3);
        return pool;
    }

    /** A null group is the default group. */
    static String currentFence(String topic, String key, String group) {
        Map<?, ?> home = (Map<?, ?>) DEDUP.lookup(topic, key, group).get("home");
        return (String) ((Map<?, ?>) home.get("record")).get("fence");
    }

    static void resolveAsRetry(String topic, String key) {
        URI uri = URI.create(variable("DEDUP_URL") + "/v1/topics/" + topic + "/records/resolve");
        String body = "{\"key\":\"%s\",\"as\":\"retry\",\"fence\":\"%s\",\"reason\":\"test\"}"
                .formatted(key, currentFence(topic, key, null));
        HttpRequest request = HttpRequest.newBuilder(uri)
                .header("content-type", "application/json")
                .POST(HttpRequest.BodyPublishers.ofString(body))
                .build();
        HttpResponse<String> response = assertDoesNotThrow(
                () -> HttpClient.newHttpClient().send(request, HttpResponse.BodyHandlers.ofString()));
        assertThat(response.statusCode()).as(response.body()).isEqualTo(200);
    }
}

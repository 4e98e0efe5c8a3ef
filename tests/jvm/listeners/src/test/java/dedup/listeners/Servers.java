package dedup.listeners;

import com.zaxxer.hikari.HikariDataSource;
import dedup.client.DedupClient;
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
        return Objects.requireNonNull(System.getenv(name), name + " is not set; run the tests with tests/jvm/run.sh");
    }

    private static DataSource adminPool() {
        HikariDataSource pool = new HikariDataSource();
        pool.setJdbcUrl(variable("DEDUP_ADMIN_JDBC_URL"));
        pool.setMaximumPoolSize(3);
        return pool;
    }
}

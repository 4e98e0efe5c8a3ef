package dedup.listeners;

import dedup.testkit.TcpProxy;
import java.net.URI;
import java.util.List;
import java.util.Map;
import org.springframework.core.io.ClassPathResource;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.SingleConnectionDataSource;
import org.springframework.jdbc.datasource.init.ResourceDatabasePopulator;

/** A new, empty database on a server that is no dedup home. The application reaches it through a proxy. */
final class InboxDatabase implements AutoCloseable {
    final TcpProxy proxy;
    final JdbcTemplate jdbc;
    final Map<String, Object> properties;

    private final String vendor;
    private final SingleConnectionDataSource source;

    /** @param server {@code MYSQL}, {@code MARIADB} or {@code POSTGRES} */
    InboxDatabase(String server, String testName) {
        String serverUrl = Servers.variable(server + "_JDBC_URL");
        String user = Servers.variable(server + "_USER");
        String password = Servers.variable(server + "_PASSWORD");
        String name = "app_" + testName.replace('-', '_');
        try (var admin = new SingleConnectionDataSource(serverUrl, user, password, true)) {
            new JdbcTemplate(admin).execute("CREATE DATABASE " + name);
        }
        URI address = URI.create(serverUrl.substring("jdbc:".length()));
        vendor = address.getScheme().replace("mariadb", "mysql");
        proxy = new TcpProxy(address);
        // The proxy counts statements by their text.
        String url = "jdbc:" + address.getScheme() + "://%s/" + name + "?sslMode=DISABLED&allowPublicKeyRetrieval=true";
        source = new SingleConnectionDataSource(url.formatted(address.getAuthority()), user, password, true);
        jdbc = new JdbcTemplate(source);
        properties = Map.of(
                "spring.datasource.url", url.formatted(proxy.address()),
                "spring.datasource.username", user,
                "spring.datasource.password", password);
    }

    /** Creates the inbox table in the home database, which the contract tests of all modes share. */
    static synchronized void createInHome() {
        Servers.ADMIN.execute("GRANT USAGE ON SCHEMA public TO PUBLIC");
        if (Servers.ADMIN.queryForObject("SELECT to_regclass('dedup_inbox')::text", String.class) != null) return;
        script("postgresql").execute(Servers.ADMIN.getDataSource());
        Servers.ADMIN.execute("GRANT SELECT, INSERT, UPDATE, DELETE ON dedup_inbox TO PUBLIC");
    }

    void createInbox() {
        script(vendor).execute(source);
    }

    void createEffects() {
        jdbc.execute("CREATE TABLE effects (id SERIAL, body TEXT)");
    }

    List<String> effects() {
        return jdbc.queryForList("SELECT body FROM effects ORDER BY id", String.class);
    }

    /** Leaves out the two rows that describe the table. */
    int inboxRows() {
        return jdbc.queryForObject(
                "SELECT count(*) FROM dedup_inbox WHERE prune_at_ms < ?", Integer.class, Long.MAX_VALUE);
    }

    /** Returns an action that restores the inbox and the effects to this moment. */
    Runnable backUp() {
        List<String> tables = List.of("dedup_inbox", "effects");
        tables.forEach(table -> jdbc.execute("CREATE TABLE saved_" + table + " AS SELECT * FROM " + table));
        return () -> tables.forEach(table -> {
            jdbc.execute("DELETE FROM " + table);
            jdbc.execute("INSERT INTO " + table + " SELECT * FROM saved_" + table);
        });
    }

    @Override
    public void close() {
        source.close();
        proxy.close();
    }

    private static ResourceDatabasePopulator script(String vendor) {
        return new ResourceDatabasePopulator(new ClassPathResource("dedup/inbox/" + vendor + "/R__dedup_inbox.sql"));
    }
}

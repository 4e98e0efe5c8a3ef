package dedup.listeners;

import static org.assertj.core.api.Assertions.assertThat;

import com.fasterxml.jackson.databind.ObjectMapper;
import com.zaxxer.hikari.HikariDataSource;
import dedup.client.Claim;
import dedup.client.DedupClient;
import dedup.client.Grant;
import dedup.client.Refusal;
import dedup.spring.RetryLaterException;
import dedup.testkit.TcpProxy;
import java.lang.reflect.Proxy;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.sql.DriverManager;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import org.awaitility.Awaitility;
import org.awaitility.core.ThrowingRunnable;
import org.junit.jupiter.api.AfterEach;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.context.annotation.ImportCandidates;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.env.MapPropertySource;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.web.context.request.RequestAttributes;
import org.springframework.web.context.request.RequestContextHolder;

/** Gives each test its own dedup topic, proxies and Spring Boot application. */
abstract class ApplicationTest {
    /** The name of the dedup topic, and of the broker's topic, queue and consumer group. */
    static final String NAME = "${test.name}";

    /** A message is {@code key} or {@code key=payload}. The message {@code keyless} has a null key. */
    static final String KEY = "#body == 'keyless' ? null : #body.split('=')[0]";

    static final String JDBC = "DataSource|JdbcTemplate|DataSourceTransactionManager|Transaction";
    static final Duration PATIENCE = Duration.ofSeconds(Long.getLong("test.patience.seconds", 240));

    private static final HttpClient HTTP = HttpClient.newHttpClient();
    private static final int OUTAGE_TIMEOUT_MS = 1_000;
    private static final URI DATABASE =
            URI.create(Servers.variable("DEDUP_JDBC_URL").substring("jdbc:".length()));
    private static final List<String> AUTO_CONFIGURATIONS =
            ImportCandidates.load(AutoConfiguration.class, null).getCandidates();

    final String name = "listeners-" + UUID.randomUUID().toString().substring(0, 13);
    final Work work = new Work();
    final Events events = new Events();
    final TcpProxy service = new TcpProxy(URI.create(Servers.variable("DEDUP_URL")));
    final TcpProxy database = new TcpProxy(DATABASE);
    final Map<String, Object> properties = new HashMap<>(Map.of(
            "test.name",
            name,
            "dedup.region",
            "eu",
            "dedup.url",
            "http://" + service.address(),
            "spring.datasource.url",
            "jdbc:postgresql://" + database.address() + DATABASE.getPath()));

    private final List<ConfigurableApplicationContext> applications = new CopyOnWriteArrayList<>();

    static void eventually(ThrowingRunnable assertion) {
        Awaitility.await()
                .dontCatchUncaughtExceptions()
                .pollInSameThread()
                .pollDelay(Duration.ZERO)
                .pollInterval(Duration.ofMillis(200))
                .atMost(PATIENCE)
                .untilAsserted(assertion);
    }

    /** Runs a task in a thread of its own, because the common pool may have only one. */
    static <T> CompletableFuture<T> inBackground(Supplier<T> task) {
        return CompletableFuture.supplyAsync(task, runnable -> new Thread(runnable).start());
    }

    @AfterEach
    void stopEverything() {
        RequestContextHolder.resetRequestAttributes();
        stopApplications();
        service.close();
        database.close();
        assertThat(DriverManager.getLoginTimeout())
                .as("the JVM's login timeout")
                .isNotEqualTo(OUTAGE_TIMEOUT_MS / 1000);
    }

    /**
     * Starts an application with the given beans.
     *
     * @param features a pattern for the auto-configurations to keep; leaving out the others keeps the start short
     */
    ConfigurableApplicationContext startApplication(String features, Class<?>... beans) {
        String kept = ".*\\.(Dedup|Aop|PropertyPlaceholder|" + features + ")AutoConfiguration";
        Pattern pattern = Pattern.compile(kept);
        Map<String, Object> all = new HashMap<>(properties);
        all.put(
                "spring.autoconfigure.exclude",
                AUTO_CONFIGURATIONS.stream()
                        .filter(pattern.asMatchPredicate().negate())
                        .collect(Collectors.joining(",")));
        ConfigurableApplicationContext application = new SpringApplicationBuilder(Application.class)
                .sources(beans)
                .initializers(context -> {
                    context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", all));
                    context.getBeanFactory().registerSingleton("work", work);
                    context.getBeanFactory().registerSingleton("events", events);
                })
                .run();
        applications.add(application);
        return application;
    }

    /** Makes the blocked calls of the test's own thread throw. Call it before the application starts. */
    void actAsWebRequest() {
        // Without a deadline of its own, a request gives up too soon on a busy machine.
        properties.putIfAbsent("dedup.deadline", "30s");
        bindRequest();
    }

    static void bindRequest() {
        RequestContextHolder.setRequestAttributes(stub(RequestAttributes.class));
    }

    /** Every method returns null. */
    static <T> T stub(Class<T> type) {
        Object identity = new Object();
        return type.cast(Proxy.newProxyInstance(
                type.getClassLoader(),
                new Class<?>[] {type},
                (proxy, method, arguments) ->
                        method.getDeclaringClass() == Object.class ? method.invoke(identity, arguments) : null));
    }

    void stopApplications() {
        applications.forEach(ConfigurableApplicationContext::close);
        applications.clear();
    }

    void createTopic() {
        createTopic(Map.of());
    }

    void createTopic(Map<String, Object> policy) {
        Map<String, Object> all = new HashMap<>(Map.of("window_ms", 3_600_000, "default_region", "eu"));
        // Longer than any test, so that a claim that was not released makes the test fail.
        all.put("lease_ms", 600_000);
        all.putAll(policy);
        Servers.DEDUP.putTopic(name, all);
    }

    /** Makes calls fail soon during an outage, and lets the claims that it interrupts expire soon. */
    void prepareForOutages() {
        createTopic(Map.of("lease_ms", 12_000));
        properties.put("dedup.deadline", "2s");
        shortenConnectionTimeout();
    }

    void shortenConnectionTimeout() {
        properties.put("spring.datasource.hikari.connection-timeout", OUTAGE_TIMEOUT_MS);
    }

    /** Ignores retries from before the outage, which a slow machine can cause. */
    void awaitRetriesDuringOutage(TcpProxy proxy, int retries) {
        eventually(() -> assertThat(proxy.hasRefused()).isTrue());
        var unavailable = RetryLaterException.Reason.UNAVAILABLE;
        events.await(unavailable, events.count(unavailable) + retries);
    }

    /** Claims a key as another worker. Running the result releases it. */
    Runnable claimElsewhere(String key) {
        Grant grant = (Grant) Servers.DEDUP.claim(name, Claim.of("eu:" + key));
        return () -> Servers.DEDUP.release(grant.claimToken(), null);
    }

    /** Calls an operator's endpoint, such as {@code resolve}, on this test's topic. */
    void operate(String action, Map<String, Object> fields) {
        Map<String, Object> body = new HashMap<>(fields);
        body.put("reason", "test");
        if (action.equals("resolve") || fields.containsKey("force")) {
            body.put("fence", Servers.currentFence(name, (String) fields.get("key"), (String) fields.get("group")));
        }
        URI url = URI.create(Servers.variable("DEDUP_URL") + "/v1/topics/" + name + "/records/" + action);
        HttpRequest request = HttpRequest.newBuilder(url)
                .header("Content-Type", "application/json")
                .POST(HttpRequest.BodyPublishers.ofString(
                        new ObjectMapper().valueToTree(body).toString()))
                .build();
        // A forget-all is refused while another test's SQL transaction is open in the home.
        eventually(() -> {
            HttpResponse<String> response = HTTP.send(request, HttpResponse.BodyHandlers.ofString());
            assertThat(response.statusCode()).as(response.body()).isEqualTo(200);
        });
    }

    /** Like {@link #currentVerdict}, once the applications have sent the inbox completions that they have queued. */
    String verdict(String key) {
        applications.stream()
                .filter(ConfigurableApplicationContext::isActive)
                .flatMap(application -> application.getBeanProvider(DedupClient.class).stream())
                .forEach(DedupClient::flushCompletions);
        return currentVerdict(key);
    }

    /** The verdict that another worker gets for a key. A grant is released again. */
    String currentVerdict(String key) {
        return Servers.DEDUP
                .claim(name, Claim.of("eu:" + key))
                .whenGranted(
                        grant -> {
                            Servers.DEDUP.release(grant.claimToken(), null);
                            return "first";
                        },
                        Refusal::verdict);
    }

    /** The rows that {@link Ledger} has committed, in order. */
    List<String> rows() {
        return Servers.ADMIN.queryForList(
                "SELECT body FROM listeners.effects WHERE test = ? ORDER BY id", String.class, name);
    }

    void awaitEffects(String... bodies) {
        eventually(() -> assertThat(work.effects).as("effects of %s", name).containsExactly(bodies));
    }

    @Configuration(proxyBeanMethods = false)
    @EnableAutoConfiguration
    static class Application {
        /** Hikari passes its connection timeout to {@link DriverManager}, where it limits the logins of all tests. */
        @Bean
        static BeanPostProcessor keepLoginTimeoutsApart() {
            return new BeanPostProcessor() {
                @Override
                public Object postProcessAfterInitialization(Object bean, String name) {
                    if (bean instanceof HikariDataSource pool && pool.getConnectionTimeout() == OUTAGE_TIMEOUT_MS) {
                        pool.setDataSource(new DriverManagerDataSource(pool.getJdbcUrl()));
                    }
                    return bean;
                }
            };
        }
    }
}

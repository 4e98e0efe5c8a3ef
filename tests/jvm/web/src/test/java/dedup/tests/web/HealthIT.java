package dedup.tests.web;

import static org.assertj.core.api.Assertions.assertThat;

import java.time.Duration;
import org.junit.jupiter.api.Test;

/** Uses a service that requires tokens. */
class HealthIT {
    @Test
    void followsTheTopicsAndTheServiceWithAConsumersToken() throws Exception {
        try (SecuredService service = new SecuredService();
                App app = start(service, SecuredService.CONSUMER_TOKEN, "payments.topic=shop-methods")) {
            service.createTopic("shop-http");
            assertThat(health(app, 503)).contains("\"shop-http\":\"ok\"", "\"shop-methods\":\"topic-not-permitted\"");
            service.createTopic("shop-methods");
            assertThat(health(app, 200)).contains("\"service\":\"ok\"", "\"shop-methods\":\"ok\"");

            service.createTopic("foreign");
            try (App foreign = start(service, SecuredService.CONSUMER_TOKEN, "payments.topic=foreign")) {
                assertThat(health(foreign, 503)).contains("\"foreign\":\"topic-not-permitted\"");
            }
            try (App revoked = start(service, "secret-wrong-token", "payments.topic=shop-methods")) {
                assertThat(health(revoked, 503)).contains("\"service\":\"unauthenticated\"");
                revoked.call("/pay").expectProblem(503, "service-away");
            }

            service.stop();
            long startNs = System.nanoTime();
            assertThat(health(app, 503)).contains("\"service\":\"no-reply\"");
            // The client's own deadline is 30 seconds.
            assertThat(Duration.ofNanos(System.nanoTime() - startNs)).isLessThan(Duration.ofSeconds(15));
        }
    }

    @Test
    void checksOnlyTheServiceWithoutTopics() {
        // The bean with the annotated method is never created.
        try (App app = new App("dedup.http.topic=false", "spring.main.lazy-initialization=true")) {
            assertThat(health(app, 200)).contains("\"service\":\"ok\"", "\"topics\":{}");
        }
    }

    @Test
    void canBeDisabled() {
        try (App app = new App("management.health.dedup.enabled=false", "dedup.http.topic=missing")) {
            assertThat(app.call("/actuator/health")
                            .method("GET")
                            .expectFresh(200)
                            .body())
                    .contains("ping")
                    .doesNotContain("dedup");
        }
    }

    private static App start(SecuredService service, String token, String topic) {
        return new App("dedup.url=" + service.url, "dedup.token=" + token, "dedup.http.topic=shop-http", topic);
    }

    private static String health(App app, int status) {
        String body = app.call("/actuator/health/dedup")
                .method("GET")
                .expectFresh(status)
                .body();
        assertThat(body).doesNotContain("secret", "127.0.0.1");
        return body;
    }
}

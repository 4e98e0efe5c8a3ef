package dedup.listeners;

import static org.assertj.core.api.Assertions.assertThat;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;

import dedup.client.Claim;
import dedup.spring.IdempotencyObserver.Outcome;
import dedup.spring.RetryLaterException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.Map;
import org.junit.jupiter.api.Test;

/** The further cases that run once per broker. */
abstract class BrokerContract extends ContainerContract {
    /** Starts a listener without the annotation, which calls {@link Payments}. */
    abstract void startServiceCaller();

    @Test
    void duplicatesAreSkipped() {
        createTopic();
        broker.send("a", "a", "b", "a", "b");

        startListener();

        events.await(Outcome.DUPLICATE, 3);
        assertThat(work.attempts).containsExactlyInAnyOrder("a", "b");
        assertThat(broker.deadLetters()).isEmpty();
    }

    @Test
    void waitsForAnOutageToEnd() {
        prepareForOutages();
        service.cut();

        assertHeldUntil(RetryLaterException.Reason.UNAVAILABLE, service::restore);
    }

    @Test
    void waitsForAnOperatorToResolveAKeyInDoubt() {
        createTopic(Map.of("on_lapse", "hold"));
        Servers.DEDUP.claim(name, Claim.of("eu:a").lease(Duration.ofSeconds(1)));

        assertHeldUntil(RetryLaterException.Reason.IN_DOUBT, () -> resolveAsRetry("eu:a"));
    }

    @Test
    void waitsForAnUnknownTopicToBeCreated() {
        assertHeldUntil(RetryLaterException.Reason.MISCONFIGURED, this::createTopic);
    }

    @Test
    void aServiceMethodWaitsAndRejectsLikeTheListenerThatCallsIt() {
        createTopic();
        Runnable release = claimElsewhere("a");
        properties.put("dedup.wait", "0s");
        broker.send("a", "a", "keyless");
        startServiceCaller();
        events.await(RetryLaterException.Reason.IN_PROGRESS, 2 * ATTEMPTS + 1);

        release.run();

        events.await(Outcome.DUPLICATE, 1);
        eventually(() -> assertThat(broker.deadLetters()).containsExactly("keyless"));
        assertThat(work.attempts).containsExactly("a");
    }

    private void resolveAsRetry(String key) {
        URI uri = URI.create(Servers.variable("DEDUP_URL") + "/v1/topics/" + name + "/records/resolve");
        String body = "{\"key\":\"" + key + "\",\"as\":\"retry\",\"reason\":\"test\"}";
        HttpRequest request = HttpRequest.newBuilder(uri)
                .header("content-type", "application/json")
                .POST(HttpRequest.BodyPublishers.ofString(body))
                .build();
        HttpResponse<String> response = assertDoesNotThrow(
                () -> HttpClient.newHttpClient().send(request, HttpResponse.BodyHandlers.ofString()));
        assertThat(response.statusCode()).as(response.body()).isEqualTo(200);
    }
}

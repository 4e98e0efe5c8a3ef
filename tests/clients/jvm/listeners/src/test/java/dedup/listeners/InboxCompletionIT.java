package dedup.listeners;

import static org.assertj.core.api.Assertions.assertThat;

import dedup.client.Claim;
import dedup.client.DedupClient;
import dedup.client.Refusal;
import dedup.spring.IdempotencyObserver.Outcome;
import dedup.spring.Idempotent;
import dedup.spring.RetryLaterException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListener;

/** Inbox claims that complete after their call has returned. The shop's scenario adds real crashes. */
class InboxCompletionIT extends ApplicationTest {
    private static final String COMPLETIONS = "POST /v1/claims/complete";

    private final InboxDatabase own = new InboxDatabase("MYSQL", name);
    private final List<Gate> gates = new ArrayList<>();
    private ConfigurableApplicationContext application;
    private Deposits deposits;
    private Gate gate;
    private int keys;

    InboxCompletionIT() {
        properties.putAll(own.properties);
        own.createInbox();
        createTopic();
    }

    @AfterEach
    void closeDatabase() {
        service.restore();
        gates.forEach(Gate::open);
        stopApplications();
        own.close();
    }

    @Test
    void queuedCompletionsShareRequestsAndKeepTheirResultsAndReceipts() {
        start();
        List<String> queued = Stream.generate(this::queueOne).limit(10).toList();
        int requests = service.count(COMPLETIONS);

        gate.open();

        for (String key : queued) {
            eventually(() -> assertThat(currentVerdict(key)).isEqualTo("duplicate"));
            var duplicate = (Refusal.Duplicate) Servers.DEDUP.claim(name, Claim.of("eu:" + key));
            assertThat(duplicate.raw()).containsKey("inbox_receipt");
            assertThat(duplicate.result().orElseThrow().text()).contains("receipt for " + key);
        }
        assertThat(service.count(COMPLETIONS)).isLessThanOrEqualTo(requests + 2);
    }

    static Stream<Map<String, Object>> policiesThatNeedTheCompletion() {
        return Stream.of(
                Map.of("on_failure", "hold"),
                Map.of("max_attempts", 1),
                Map.of("window_ms", Duration.ofDays(8).toMillis()),
                Map.of("window_ms", "forever"));
    }

    @ParameterizedTest
    @MethodSource("policiesThatNeedTheCompletion")
    void aClaimThatMustNotStayOpenCompletesBeforeTheCallReturns(Map<String, Object> policy) {
        createTopic(policy);
        start();
        // The startup reads the policy once. The third read begins after the second has been stored.
        while (service.count("GET /v1/topics/") < 3) {
            assertThat(currentVerdict(depositNext())).isEqualTo("duplicate");
        }
    }

    @Test
    void aTopicThatBeginsToHoldCompletesBeforeTheCallReturns() {
        start();
        queueOne();

        createTopic(Map.of("on_failure", "hold"));

        int reads = service.count("GET /v1/topics/");
        eventually(() -> {
            String key = depositNext();
            assertThat(service.count("GET /v1/topics/")).isGreaterThan(reads + 1);
            assertThat(currentVerdict(key)).isEqualTo("duplicate");
        });
    }

    @Test
    void aDuplicateInTheSameProcessIsNeverBlocked() {
        start();
        queueOne();
        gate.open();

        for (int pair = 0; pair < 10; pair++) {
            String key = depositNext();
            assertThat(deposits.one(key)).isEqualTo("receipt for " + key);
        }

        assertThat(work.attempts).doesNotHaveDuplicates();
        assertThat(events.count(RetryLaterException.Reason.IN_PROGRESS)).isZero();
    }

    @Test
    void aDuplicateInAnotherProcessWaitsAndIsNoDeadLetter() {
        createTopic(Map.of("max_attempts", 2));
        start();
        String key = queueOne();
        try (KafkaBroker broker = new KafkaBroker(name, 1)) {
            broker.send(key, "next");
            try (var _ = startApplication(JDBC + "|Kafka", Listener.class, KafkaBeans.DeadLetters.class)) {
                events.await(RetryLaterException.Reason.IN_PROGRESS, 2);

                gate.open();

                eventually(() -> assertThat(work.effects).endsWith("next"));
            }
            assertThat(work.attempts).containsOnlyOnce(key);
            assertThat(broker.deadLetters()).isEmpty();
        }
    }

    @Test
    void theRowStopsADuplicateOfAClaimThatACrashLeftOpen() {
        createTopic(Map.of("lease_ms", 8_000, "max_attempts", 2));
        start();
        String key = queueOne();
        // The first application's gate stays closed, as if its process had died.
        start();

        assertThat(deposits.one(key)).isEqualTo("receipt for " + key);

        var duplicate = (Refusal.Duplicate) Servers.DEDUP.claim(name, Claim.of("eu:" + key));
        assertThat(duplicate.raw()).containsEntry("attempt", 2L).containsKey("inbox_receipt");
        assertThat(work.attempts).containsOnlyOnce(key);
    }

    @Test
    void aShutdownWaitsForTheQueueThroughAnOutage() {
        start();
        String key = queueOne();
        service.cut();
        gate.open();
        events.await(Outcome.UNRECORDED, 1);

        Thread shutdown = Thread.ofPlatform().start(application::close);
        eventually(() -> assertThat(shutdown.getStackTrace())
                .anyMatch(frame -> frame.getMethodName().equals("flushCompletions")));
        service.restore();
        eventually(() -> assertThat(shutdown.isAlive()).isFalse());

        assertThat(currentVerdict(key)).isEqualTo("duplicate");
    }

    @Test
    void aShutdownGivesUpAtTheDeadline() {
        properties.put("test.deadline", "5s");
        start();
        String key = queueOne();

        application.close();

        assertThat(currentVerdict(key)).isEqualTo("in_progress");
    }

    private void start() {
        application = startApplication(JDBC, Deposits.class, Gate.class);
        deposits = application.getBean(Deposits.class);
        gate = application.getBean(Gate.class);
        gates.add(gate);
    }

    private String depositNext() {
        String key = "key-" + ++keys;
        deposits.one(key);
        return key;
    }

    /** Returns a key whose completion is queued. Calls complete by themselves until the starter has read the policy. */
    private String queueOne() {
        eventually(() -> assertThat(currentVerdict(depositNext())).isEqualTo("in_progress"));
        return "key-" + keys;
    }

    /** Keeps the client's queue from sending until it is opened. */
    static class Gate {
        private final CompletableFuture<Void> opened = new CompletableFuture<>();

        void open() {
            opened.complete(null);
        }

        @Bean
        DedupClient client(@Value("${dedup.url}") String url, @Value("${test.deadline:240s}") Duration deadline) {
            return DedupClient.of(url).withTimes(PATIENCE, deadline).withTraceparent(() -> {
                if (Thread.currentThread().getName().equals("dedup-completions")) opened.join();
                return null;
            });
        }
    }

    static class Deposits {
        @Autowired
        Work work;

        @Idempotent(topic = NAME, group = "default", key = KEY, mode = Idempotent.Mode.INBOX)
        public String one(String body) {
            work.process(body);
            return "receipt for " + body;
        }
    }

    static class Listener {
        @Autowired
        Work work;

        @KafkaListener(topics = NAME)
        @Idempotent(topic = NAME, group = "default", key = KEY, mode = Idempotent.Mode.INBOX)
        public void receive(String body) {
            work.process(body);
        }
    }
}

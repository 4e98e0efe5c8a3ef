package dedup.listeners;

import static org.assertj.core.api.Assertions.assertThat;

import dedup.spring.IdempotencyObserver.Outcome;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Runs the first example of docs/guides/spring-boot.md on Kafka. */
class Boot4KafkaGuideIT extends GuideTest {
    @Test
    void aPaymentOutlastsAnOutageAndIsChargedOnceAndUnusableOnesAreDeadLettered(@TempDir Path classes)
            throws Exception {
        String example = withGatewayOutage(section("spring-boot.md", "Protect a listener"));
        declareTopic(example);
        properties.put("spring.kafka.bootstrap-servers", Servers.variable("KAFKA_BOOTSTRAP_SERVERS"));
        properties.put("spring.kafka.consumer.group-id", name);
        configure(example, "spring.kafka.bootstrap-servers", "spring.kafka.consumer.group-id");
        try (Broker broker = new KafkaBroker(name, 1);
                var loader = compile(blocks(example, "java"), classes)) {
            broker.send(payment(example), payment(example), "malformed", "{\"amount\":100}");

            startExample(loader, "Kafka", "com.example.Billing");

            eventually(() -> assertThat(broker.deadLetters()).hasSizeGreaterThanOrEqualTo(2));
            assertThat(broker.deadLetters()).hasSize(2);
            assertThat(events.count(Outcome.PROCESSED)).isEqualTo(1);
            assertThat(events.count(Outcome.DUPLICATE)).isEqualTo(1);
            stopApplications();
        }
    }
}

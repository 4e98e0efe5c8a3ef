package dedup.listeners;

import static org.assertj.core.api.Assertions.assertThat;

import dedup.spring.Idempotent;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.AfterRollbackProcessor;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultAfterRollbackProcessor;
import org.springframework.util.backoff.FixedBackOff;

/** A container with a {@code KafkaTransactionManager}. */
class KafkaTransactionsIT extends ContainerContract {
    private KafkaBroker kafka;

    @Override
    Broker createBroker() {
        properties.put("spring.kafka.producer.transaction-id-prefix", name + "-");
        kafka = new KafkaBroker(name, 1);
        return kafka;
    }

    @Override
    void startListener() {
        startApplication("Kafka", KafkaBeans.Listener.class, AfterRollback.class);
    }

    @Test
    void aRecordSentInAnAbortedTransactionIsSentAgain() {
        createTopic();
        kafka.createTopics(1, name + "-out");
        work.fail("a", 1);
        kafka.send("a", "b");

        startApplication("Kafka", FailingAfterForwarding.class, Forwarder.class, AfterRollback.class);

        eventually(() -> assertThat(kafka.read(name + "-out")).contains("b"));
        assertThat(kafka.read(name + "-out")).containsExactly("a", "b");
    }

    @Test
    void stoppingDuringAWaitIsNotAFailedAttempt() {
        properties.put("test.retries", 0);

        stopsDuringAWaitAndProcessesTheMessageAfterARestart();
    }

    static class AfterRollback {
        @Bean
        AfterRollbackProcessor<Object, Object> afterRollback(
                KafkaTemplate<?, ?> template, @Value("${test.retries:2}") int retries) {
            return new DefaultAfterRollbackProcessor<>(
                    new DeadLetterPublishingRecoverer(template), new FixedBackOff(0, retries), template, true);
        }
    }

    static class FailingAfterForwarding {
        @Autowired
        Forwarder forwarder;

        @Autowired
        Work work;

        @KafkaListener(topics = NAME)
        public void receive(String body) {
            forwarder.forward(body);
            work.process(body);
        }
    }

    static class Forwarder {
        @Autowired
        KafkaTemplate<String, String> template;

        @Value(NAME + "-out")
        String output;

        @Idempotent(topic = NAME, key = KEY)
        public void forward(String body) {
            template.send(output, body);
        }
    }
}

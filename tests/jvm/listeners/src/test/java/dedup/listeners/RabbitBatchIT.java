package dedup.listeners;

import static org.assertj.core.api.Assertions.assertThat;

import dedup.spring.IdempotencyObserver.Outcome;
import dedup.spring.Idempotent;
import dedup.spring.RetryLaterException;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.beans.factory.annotation.Autowired;

/** RabbitMQ consumer batches, which the container acknowledges or rejects as a whole. */
class RabbitBatchIT extends ApplicationTest {
    private final RabbitBroker rabbit = new RabbitBroker(name);

    @AfterEach
    void closeBroker() {
        stopApplications();
        rabbit.close();
    }

    @Test
    void oneBatchNeedsOneClaimAndOneCompletion() {
        createTopic();

        startWith("a", "b", "a", "c");

        events.await(Outcome.PROCESSED, 3);
        assertThat(work.effects).containsExactly("a", "b", "c");
        assertThat(service.count("POST /")).isEqualTo(2);
    }

    @Test
    void aHeldMessageKeepsTheOrder() {
        createTopic();
        Runnable release = claimElsewhere("held");
        startWith("a", "held", "b", "c");
        events.await(RetryLaterException.Reason.IN_PROGRESS, 4);
        assertThat(work.effects).containsExactly("a");

        release.run();

        awaitEffects("a", "held", "b", "c");
        assertThat(rabbit.deadLetters()).isEmpty();
    }

    @Test
    void theOtherMessagesAreProcessedBeforePoisonRejectsTheBatch() {
        createTopic();

        startWith("a", "keyless", "b", "c");

        eventually(() -> assertThat(rabbit.deadLetters()).contains("keyless"));
        assertThat(work.effects).containsExactly("a", "b", "c");
    }

    private void startWith(String... bodies) {
        properties.put("spring.rabbitmq.listener.simple.consumer-batch-enabled", true);
        properties.put("spring.rabbitmq.listener.simple.batch-size", bodies.length);
        rabbit.send(bodies);
        startApplication("Rabbit", Listener.class);
    }

    static class Listener {
        @Autowired
        Work work;

        @RabbitListener(queues = NAME)
        @Idempotent(topic = NAME, key = KEY, batch = true)
        public void receive(List<String> body) {
            body.forEach(work::process);
        }
    }
}

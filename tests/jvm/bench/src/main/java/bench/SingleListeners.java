package bench;

import dedup.spring.Idempotent;
import java.util.List;
import org.springframework.context.annotation.Profile;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.TopicPartition;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Transactional;

/** The same handler in claim mode and inbox mode, with one transaction per message. */
@Component
@Profile("single")
@Transactional
public class SingleListeners {
    private final Payments payments;

    SingleListeners(Payments payments) {
        this.payments = payments;
    }

    @KafkaListener(
            id = "claim",
            topicPartitions = @TopicPartition(topic = Rounds.TOPIC, partitions = Rounds.PARTITIONS))
    @Idempotent(topic = "claim", key = "#id")
    public void claim(String id) {
        payments.insert("claim", List.of(id));
    }

    @KafkaListener(
            id = "inbox",
            topicPartitions = @TopicPartition(topic = Rounds.TOPIC, partitions = Rounds.PARTITIONS))
    @Idempotent(topic = "inbox", key = "#id", mode = Idempotent.Mode.INBOX)
    public void inbox(String id) {
        payments.insert("inbox", List.of(id));
    }
}

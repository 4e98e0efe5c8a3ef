package bench;

import dedup.spring.Idempotent;
import java.util.List;
import org.springframework.context.annotation.Profile;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.TopicPartition;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Transactional;

/** The same handler in claim mode and inbox mode, with one transaction per poll. */
@Component
@Profile("batch")
@Transactional
public class BatchListeners {
    private final Payments payments;

    BatchListeners(Payments payments) {
        this.payments = payments;
    }

    @KafkaListener(
            id = "claim",
            batch = "true",
            topicPartitions = @TopicPartition(topic = Rounds.TOPIC, partitions = Rounds.PARTITIONS))
    @Idempotent(topic = "claim", key = "#ids", batch = true)
    public void claim(List<String> ids) {
        payments.insert("claim", ids);
    }

    @KafkaListener(
            id = "inbox",
            batch = "true",
            topicPartitions = @TopicPartition(topic = Rounds.TOPIC, partitions = Rounds.PARTITIONS))
    @Idempotent(topic = "inbox", key = "#ids", batch = true, mode = Idempotent.Mode.INBOX)
    public void inbox(List<String> ids) {
        payments.insert("inbox", ids);
    }
}

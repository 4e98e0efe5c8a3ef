package bench;

import dedup.spring.Idempotent;
import java.util.HashSet;
import java.util.List;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.TopicPartition;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Transactional;

/**
 * Four ways to record each payment once. A message is a payment id, and each listener has its own tables. Partitions
 * are assigned directly, so that no rebalance falls into a measurement.
 */
@Component
@Transactional
public class Listeners {
    private static final String PARTITIONS = "${bench.partitions}";

    private final JdbcTemplate jdbc;

    Listeners(JdbcTemplate jdbc) {
        this.jdbc = jdbc;
    }

    @KafkaListener(id = "table", topicPartitions = @TopicPartition(topic = Rounds.TOPIC, partitions = PARTITIONS))
    public void table(String id) {
        if (jdbc.update("INSERT INTO seen_table (id) VALUES (?) ON CONFLICT DO NOTHING", id) == 1) {
            recordPayments("table", List.of(id));
        }
    }

    @KafkaListener(
            id = "table_batch",
            batch = "true",
            topicPartitions = @TopicPartition(topic = Rounds.TOPIC, partitions = PARTITIONS))
    public void tableBatch(List<String> ids) {
        var unseen = new HashSet<>(jdbc.queryForList(
                "INSERT INTO seen_table_batch (id) SELECT unnest(?) ON CONFLICT DO NOTHING RETURNING id",
                String.class,
                (Object) ids.toArray(String[]::new)));
        recordPayments("table_batch", ids.stream().filter(unseen::remove).toList());
    }

    @KafkaListener(
            id = "claim",
            batch = "true",
            topicPartitions = @TopicPartition(topic = Rounds.TOPIC, partitions = PARTITIONS))
    @Idempotent(topic = "claim", key = "#ids", batch = true)
    public void claim(List<String> ids) {
        recordPayments("claim", ids);
    }

    @KafkaListener(
            id = "transactional",
            batch = "true",
            topicPartitions = @TopicPartition(topic = Rounds.TOPIC, partitions = PARTITIONS))
    @Idempotent(topic = "transactional", key = "#ids", batch = true, mode = Idempotent.Mode.TRANSACTIONAL)
    public void transactional(List<String> ids) {
        recordPayments("transactional", ids);
    }

    private void recordPayments(String listener, List<String> ids) {
        jdbc.batchUpdate(
                "INSERT INTO payments_" + listener + " (id, amount) VALUES (?, 100)",
                ids,
                ids.size(),
                (statement, id) -> statement.setString(1, id));
    }
}

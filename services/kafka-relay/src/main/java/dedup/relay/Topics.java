package dedup.relay;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.Config;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.InterruptException;
import org.apache.kafka.common.errors.UnknownTopicOrPartitionException;

/** Verifies that the three Kafka topics suit the relay, and that the source is still the same topic. */
final class Topics implements AutoCloseable {
    /** @param messageBytesMax the lower {@code max.message.bytes} of the target and the dead-letter topic */
    record Layout(
            String clusterId,
            Uuid sourceId,
            int sourcePartitions,
            int targetPartitions,
            int deadLetterPartitions,
            int messageBytesMax,
            Retention retention) {}

    private final Options options;
    private final Admin admin;
    /** Records that were polled before this {@link System#nanoTime} are known to come from the expected topic. */
    private volatile long confirmedAtNanos = System.nanoTime();

    Topics(Options options, KafkaSettings kafka) {
        this.options = options;
        this.admin = Admin.create(kafka.admin());
    }

    Layout inspect() {
        TopicDescription source = describe(options.source);
        int targetPartitions = describe(options.target).partitions().size();
        int deadLetterPartitions = describe(options.deadLetter).partitions().size();
        if (source.topicId() == null || source.topicId().equals(Uuid.ZERO_UUID)) {
            throw new FatalException(
                    "Kafka reports no topic id for %s. The relay needs brokers with topic ids.", options.source);
        }
        if (source.partitions().size() > targetPartitions) {
            throw new FatalException(
                    "%s has %d partitions, but %s has only %d. Add partitions to the target.",
                    options.source, source.partitions().size(), options.target, targetPartitions);
        }
        Config target = config(options.target);
        Config deadLetter = config(options.deadLetter);
        if (value(target, "message.timestamp.type", "CreateTime").equals("LogAppendTime")) {
            throw new FatalException(
                    "%s would overwrite the timestamps. Set its message.timestamp.type to CreateTime.", options.target);
        }
        if (value(deadLetter, "cleanup.policy", "delete").contains("compact")) {
            throw new FatalException(
                    "%s is compacted, so it rejects records without a key. Set its cleanup.policy to delete.",
                    options.deadLetter);
        }
        String clusterId = await(admin.describeCluster().clusterId());
        int messageBytesMax = Math.min(messageBytesMax(target), messageBytesMax(deadLetter));
        return new Layout(
                clusterId,
                source.topicId(),
                source.partitions().size(),
                targetPartitions,
                deadLetterPartitions,
                messageBytesMax,
                retention(target));
    }

    /** Throws if the source was recreated, and forces a reconnect if anything else has changed. Thread-safe. */
    void confirmUnchanged(Layout layout) {
        confirmSource(layout, System.nanoTime());
        if (!inspect().equals(layout)) {
            throw new KafkaException("the partitions or settings of a topic have changed");
        }
    }

    /**
     * Confirms that records polled until {@code polledAtNanos} come from the topic in {@code layout}. A consumer follows
     * a recreated topic silently, and its records would get the old topic's request ids. Thread-safe.
     */
    void confirmSource(Layout layout, long polledAtNanos) {
        if (polledAtNanos - confirmedAtNanos < 0) {
            return;
        }
        long now = System.nanoTime();
        if (!describe(options.source).topicId().equals(layout.sourceId())) {
            throw new FatalException(
                    "%s was deleted and recreated. Restart the relay to read the new topic from its start.",
                    options.source);
        }
        confirmedAtNanos = now;
    }

    @Override
    public void close() {
        admin.close(Duration.ZERO);
    }

    private TopicDescription describe(String topic) {
        try {
            return await(admin.describeTopics(List.of(topic)).topicNameValues().get(topic));
        } catch (UnknownTopicOrPartitionException error) {
            throw new FatalException("The Kafka topic %s does not exist. Create it and restart the relay.", topic);
        }
    }

    private Config config(String topic) {
        ConfigResource resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
        return await(admin.describeConfigs(List.of(resource)).values().get(resource));
    }

    private static Retention retention(Config config) {
        boolean deletes = value(config, "cleanup.policy", "delete").contains("delete");
        // A broker that does not report the setting is assumed to have Kafka's default of seven days.
        return new Retention(deletes ? Long.parseLong(value(config, "retention.ms", "604800000")) : -1);
    }

    private static int messageBytesMax(Config config) {
        return Integer.parseInt(value(config, "max.message.bytes", "1048576"));
    }

    private static String value(Config config, String name, String fallback) {
        return config.get(name) == null || config.get(name).value() == null
                ? fallback
                : config.get(name).value();
    }

    private static <T> T await(KafkaFuture<T> future) {
        try {
            return future.get();
        } catch (ExecutionException error) {
            throw error.getCause() instanceof KafkaException cause ? cause : new KafkaException(error.getCause());
        } catch (InterruptedException error) {
            throw new InterruptException(error);
        }
    }
}

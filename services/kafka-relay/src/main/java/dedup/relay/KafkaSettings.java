package dedup.relay;

import java.io.IOException;
import java.io.StringReader;
import java.nio.charset.CharacterCodingException;
import java.nio.file.Files;
import java.util.HashMap;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.UUID;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.RangeAssignor;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Builds each Kafka client's properties from defaults, the user's file and the settings that the guarantee needs. */
final class KafkaSettings {
    private static final int MIB = 1 << 20;
    private static final int PRODUCER_BATCH_BYTES = 128 << 10;

    private static final Map<String, Object> CONSUMER_FIXED = Map.of(
            "isolation.level",
            "read_committed",
            "enable.auto.commit",
            false,
            // A silent reset would hide records that were deleted before they were relayed.
            "auto.offset.reset",
            "none",
            "allow.auto.create.topics",
            false,
            // An eager rebalance revokes every partition first, so no transaction spans two generations.
            "group.protocol",
            "classic",
            "partition.assignment.strategy",
            RangeAssignor.class.getName(),
            "key.deserializer",
            ByteArrayDeserializer.class,
            "value.deserializer",
            ByteArrayDeserializer.class);
    private static final Map<String, Object> PRODUCER_FIXED = Map.of(
            "enable.idempotence",
            true,
            "acks",
            "all",
            "key.serializer",
            ByteArraySerializer.class,
            "value.serializer",
            ByteArraySerializer.class);
    private static final Map<String, String> SET_BY_OPTION = Map.of(
            "bootstrap.servers", "--bootstrap-server",
            "group.id", "--consumer-group",
            "group.instance.id", "--instance-id",
            "transactional.id", "--consumer-group and --instance-id");
    private static final Set<String> UNSAFE = Set.of("interceptor.classes", "transaction.two.phase.commit.enable");

    private final Options options;
    private final Map<String, Object> common = new HashMap<>();
    /** Constant for the life of the process, so that each new producer fences the previous one. */
    private final String transactionalId;

    KafkaSettings(Options options, Properties file) {
        this.options = options;
        for (String name : file.stringPropertyNames()) {
            requireAllowed(name);
            common.put(name, file.getProperty(name));
        }
        common.put("bootstrap.servers", options.bootstrapServers);
        String instance = options.instanceId != null
                ? options.instanceId
                : UUID.randomUUID().toString();
        transactionalId = options.consumerGroup() + ":" + instance;
    }

    /** @throws IllegalArgumentException if the file is unreadable or sets a reserved property */
    static KafkaSettings load(Options options) {
        Properties file = new Properties();
        if (options.kafkaConfig != null) {
            try {
                // A byte order mark would become part of the first name, and Kafka ignores unknown names.
                String text = Files.readString(options.kafkaConfig).replace("\uFEFF", "");
                if (text.contains("\0")) {
                    throw new CharacterCodingException();
                }
                file.load(new StringReader(text));
            } catch (CharacterCodingException error) {
                throw new IllegalArgumentException("--kafka-config must be saved as UTF-8", error);
            } catch (IOException error) {
                throw new IllegalArgumentException("cannot read --kafka-config: " + error, error);
            }
        }
        allowOAuthSources(file, "urls", ".url");
        allowOAuthSources(file, "files", ".file");
        return new KafkaSettings(options, file);
    }

    Map<String, Object> admin() {
        return new HashMap<>(common);
    }

    Map<String, Object> consumer() {
        Map<String, Object> settings = new HashMap<>(common);
        // Fetch limits count compressed bytes, so only this limit bounds the memory of one poll.
        settings.putIfAbsent("max.poll.records", 50);
        settings.putIfAbsent("fetch.max.bytes", 8 * MIB);
        // A resumed partition cannot be fetched until the fetch for the idle ones returns.
        settings.putIfAbsent("fetch.max.wait.ms", 100);
        settings.putIfAbsent("session.timeout.ms", 10_000);
        settings.putAll(CONSUMER_FIXED);
        settings.put("group.id", options.consumerGroup());
        if (options.instanceId != null) {
            settings.put("group.instance.id", options.instanceId);
        }
        return settings;
    }

    Map<String, Object> inspector() {
        Map<String, Object> settings = consumer();
        settings.remove("group.instance.id");
        settings.computeIfPresent("client.id", (name, id) -> id + "-inspector");
        return settings;
    }

    /** @param messageBytesMax the largest record batch that both output topics accept */
    Map<String, Object> producer(int messageBytesMax) {
        Map<String, Object> settings = new HashMap<>(common);
        settings.putIfAbsent("batch.size", Math.min(PRODUCER_BATCH_BYTES, messageBytesMax));
        // Readers see nothing before the commit, which flushes, so lingering adds no latency.
        settings.putIfAbsent("linger.ms", 100);
        settings.putIfAbsent("max.request.size", 16 * MIB);
        // A crashed relay's open transaction blocks the target's readers for this long.
        settings.putIfAbsent("transaction.timeout.ms", 10_000);
        settings.putAll(PRODUCER_FIXED);
        settings.put("transactional.id", transactionalId);
        return settings;
    }

    /**
     * Kafka uses only the OAuth endpoints and key files that a system property lists, to protect servers that accept
     * client settings from their users. Here the operator writes the settings. An explicit list still applies.
     */
    private static void allowOAuthSources(Properties file, String list, String suffix) {
        String sources = file.stringPropertyNames().stream()
                .filter(name -> name.startsWith("sasl.oauthbearer.") && name.endsWith(suffix))
                .map(name -> file.getProperty(name).strip())
                .collect(Collectors.joining(","));
        if (!sources.isEmpty()) {
            System.getProperties().putIfAbsent("org.apache.kafka.sasl.oauthbearer.allowed." + list, sources);
        }
    }

    private static void requireAllowed(String name) {
        if (SET_BY_OPTION.containsKey(name)) {
            throw new IllegalArgumentException(
                    "--kafka-config must not set " + name + "; use " + SET_BY_OPTION.get(name));
        }
        if (CONSUMER_FIXED.containsKey(name) || PRODUCER_FIXED.containsKey(name) || UNSAFE.contains(name)) {
            throw new IllegalArgumentException(
                    "--kafka-config must not set " + name + ", because exactly-once delivery depends on it");
        }
    }
}

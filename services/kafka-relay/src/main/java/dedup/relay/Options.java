package dedup.relay;

import java.net.URI;
import java.net.URISyntaxException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import picocli.CommandLine.Command;
import picocli.CommandLine.Option;

/** The command line. */
@Command(
        name = "dedup-kafka-relay",
        description = "Copies the first record of each key from one Kafka topic to another, exactly once.%n",
        sortOptions = false,
        abbreviateSynopsis = true,
        requiredOptionMarker = '*',
        usageHelpWidth = 100,
        footer = {
            "%nOptions marked * are required. DEDUP_TOKEN holds the service's bearer token, unless --token-file is set.",
            "%nExample:",
            "  java -Xmx512m -jar dedup-kafka-relay.jar --bootstrap-server localhost:9092 \\",
            "    --source orders --target orders.unique --dead-letter orders.dead \\",
            "    --url http://localhost:8080 --topic orders --key json:/id"
        })
final class Options {
    static final int BATCH_SIZE_MAX = 1_000;

    @Option(
            names = "--bootstrap-server",
            required = true,
            paramLabel = "HOST:PORT",
            description = "Kafka brokers, separated by commas.")
    String bootstrapServers;

    @Option(names = "--source", required = true, paramLabel = "TOPIC", description = "Kafka topic to read.")
    String source;

    @Option(
            names = "--target",
            required = true,
            paramLabel = "TOPIC",
            description = "Kafka topic for the first record of each key.")
    String target;

    @Option(
            names = "--dead-letter",
            required = true,
            paramLabel = "TOPIC",
            description = "Kafka topic for records without a usable key.")
    String deadLetter;

    @Option(
            names = "--url",
            required = true,
            split = ",",
            paramLabel = "URL",
            description = "The dedup service. Further URLs are fallbacks.")
    List<String> urls;

    @Option(
            names = "--topic",
            required = true,
            paramLabel = "NAME",
            description = "The dedup topic, which sets the window.")
    String topic;

    @Option(
            names = "--key",
            required = true,
            paramLabel = "SOURCE",
            description = "Where the event's id is: record, header:NAME or json:POINTER."
                    + " An entity's id would drop its later events.")
    String key;

    @Option(names = "--region", paramLabel = "NAME", description = "Region prefix to add to every key.")
    String region;

    @Option(names = "--group", paramLabel = "NAME", description = "The dedup group. Default: the target's name.")
    private String group;

    @Option(
            names = "--consumer-group",
            paramLabel = "ID",
            description =
                    "Kafka consumer group, and prefix of the transactional ids. Default: dedup-relay:SOURCE:TARGET.")
    private String consumerGroup;

    @Option(
            names = "--instance-id",
            paramLabel = "ID",
            description = "Unique, stable name of this instance, for faster recovery after a crash.")
    String instanceId;

    @Option(
            names = "--kafka-config",
            paramLabel = "FILE",
            description = "Kafka client properties, such as TLS and SASL.")
    Path kafkaConfig;

    @Option(
            names = "--plugin-path",
            split = ",",
            paramLabel = "PATH",
            description = "Jars, or directories of jars, with Kafka client plug-ins such as a login module.")
    List<Path> pluginPaths = new ArrayList<>();

    @Option(
            names = "--token-file",
            paramLabel = "FILE",
            description = "File with the service's bearer token. It can be replaced while the relay runs.")
    Path tokenFile;

    @Option(names = "--batch-size", paramLabel = "N", description = "Keys per request, 1 to 1000. Default: 1000.")
    int batchSize = BATCH_SIZE_MAX;

    @Option(
            names = "--dead-letter-archived",
            description = "Dead-letter records whose archived key may come from their own check, instead of stopping.")
    boolean deadLetterArchived;

    @Option(
            names = "--dead-letter-expired",
            description = "Dead-letter records that are too old for the target's retention, instead of stopping.")
    boolean deadLetterExpired;

    @Option(
            names = "--start-over",
            description = "Read partitions without a committed offset from the start, even if that repeats records.")
    boolean startOver;

    @Option(
            names = {"-h", "--help"},
            usageHelp = true,
            description = "Show this help.")
    boolean help;

    /** Relays with different targets must not suppress each other's keys. */
    String group() {
        return group != null ? group : target;
    }

    String consumerGroup() {
        return consumerGroup != null ? consumerGroup : "dedup-relay:" + source + ":" + target;
    }

    /** @throws IllegalArgumentException if a value, or a combination of values, cannot work */
    void validate() {
        if (source.equals(target) || source.equals(deadLetter) || target.equals(deadLetter)) {
            throw new IllegalArgumentException("--source, --target and --dead-letter must be three different topics");
        }
        if (batchSize < 1 || batchSize > BATCH_SIZE_MAX) {
            throw new IllegalArgumentException("--batch-size must be from 1 to " + BATCH_SIZE_MAX);
        }
        if (region != null && !region.matches("[A-Za-z0-9._-]{1,32}")) {
            throw new IllegalArgumentException("--region must be a region prefix without the colon, such as eu");
        }
        if (group().isBlank() || consumerGroup().isBlank()) {
            throw new IllegalArgumentException("--group and --consumer-group must not be blank");
        }
        if (!topic.matches("[A-Za-z0-9._-]{1,249}") || topic.matches("\\.\\.?")) {
            throw new IllegalArgumentException("--topic must be the name of a dedup topic, such as orders");
        }
        if (!urls.stream().allMatch(Options::hasValidAddress)) {
            throw new IllegalArgumentException("--url must have a valid host and port, such as http://dedup:8080");
        }
    }

    private static boolean hasValidAddress(String url) {
        try {
            URI uri = new URI(url);
            return uri.getHost() != null && uri.getPort() <= 65_535;
        } catch (URISyntaxException invalid) {
            return false;
        }
    }
}

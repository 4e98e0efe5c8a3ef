package dedup.relay;

import dedup.client.DedupException;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.common.KafkaException;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Runs one {@link Session} after another until it is stopped.
 *
 * <p>Every recoverable Kafka error has the same remedy: discard the clients and start again at the committed offsets.
 * The new producer settles the old one's transaction, and repeated checks return the same verdicts.
 */
final class Relay {
    private static final Logger LOG = LoggerFactory.getLogger(Relay.class);
    private static final int RETRY_SECONDS = 1;

    private final Options options;
    private final KeyExtractor keys;
    private final KafkaSettings kafka;
    private final Checker checker;
    private final CountDownLatch stopped = new CountDownLatch(1);
    private final Reconnects reconnects = new Reconnects();
    /** Outlives a connection, so that a source that is recreated during an outage also stops the relay. */
    private Topics.Layout layout;

    /** @throws IllegalArgumentException if the options are invalid */
    Relay(Options options, String token) {
        this.options = options;
        this.keys = KeyExtractor.parse(options.key, options.region);
        this.kafka = KafkaSettings.load(options);
        this.checker = new Checker(options, token);
    }

    /** Returns after {@link #stop}, or throws {@link FatalException}. */
    void run() throws InterruptedException {
        awaitService();
        if (options.startOver) {
            LOG.warn("--start-over can repeat records. Remove it once the relay has committed offsets");
        }
        while (!isStopping()) {
            try {
                connectAndRelay();
            } catch (KafkaException error) {
                Duration pause = reconnects.pauseAfter(error, System.nanoTime());
                LOG.warn("Reconnecting to Kafka: {}", KafkaErrors.describe(error));
                stopped.await(pause.toNanos(), TimeUnit.NANOSECONDS);
            }
        }
        LOG.info("Stopped");
    }

    void stop() {
        stopped.countDown();
    }

    private void connectAndRelay() throws InterruptedException {
        try (Topics topics = new Topics(options, kafka)) {
            if (layout != null) {
                topics.confirmSource(layout, System.nanoTime());
            }
            layout = topics.inspect();
            try (Inspector inspector = new Inspector(kafka);
                    Writer writer = new Writer(options, layout, kafka.producer(layout.messageBytesMax()));
                    Session session = new Session(options, kafka, topics, layout, inspector, keys, checker, writer)) {
                reconnects.connected();
                session.run(this::isStopping);
            }
        }
    }

    private boolean isStopping() {
        return stopped.getCount() == 0;
    }

    /** Verifies the token and topic first, so that a misconfigured relay dead-letters nothing. */
    private void awaitService() throws InterruptedException {
        while (!isStopping()) {
            try {
                checker.inspectTopic();
                return;
            } catch (DedupException error) {
                LOG.warn("Waiting for the dedup service: {}", error.getMessage());
                stopped.await(RETRY_SECONDS, TimeUnit.SECONDS);
            }
        }
    }
}

package dedup.differential;

import static dedup.differential.Common.*;

import java.util.List;
import java.util.function.Consumer;
import org.slf4j.LoggerFactory;
import org.springframework.amqp.core.QueueBuilder;
import org.springframework.cloud.stream.config.ListenerContainerCustomizer;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import org.springframework.messaging.support.ErrorMessage;

/** The options of a Spring Cloud Stream binding on Kafka and RabbitMQ, and the application that uses them. */
final class CloudStream implements Framework {
    private static final String KAFKA = "Kafka";
    private static final String RABBIT = "RabbitMQ";
    private static final String MANUAL = "manual";
    private static final String NACK = "manual with `nack`";
    private static final String DEFAULT = "default";
    private static final String DEAD_LETTERS = "dead-letter queue";
    private static final String ERROR_FUNCTION = "`error-handler-definition`";

    private static final Option BINDER = new Option("Binder", KAFKA, RABBIT);
    private static final Option FUNCTION = new Option("Bean", "`Consumer`", "`Function`");
    private static final Option ATTEMPTS = new Option("`max-attempts`", "1", "3");
    private static final Option ON_FAILURE =
            new Option("After the last attempt", DEFAULT, DEAD_LETTERS, ERROR_FUNCTION);
    private static final Option ACKNOWLEDGMENT = new Option("Acknowledgment", "automatic", MANUAL, NACK);
    private static final Option PAYLOAD = new Option("Parameter", "payload", "`Message`");

    @Override
    public String id() {
        return "stream";
    }

    @Override
    public List<Option> options() {
        return List.of(
                BINDER,
                FUNCTION,
                ATTEMPTS,
                ON_FAILURE,
                ACKNOWLEDGMENT,
                DELIVERY,
                PAYLOAD,
                TRANSACTIONAL,
                ANNOTATED,
                MODE,
                FAILURE,
                UNUSABLE_KEY);
    }

    @Override
    public List<Rule> impossible() {
        return List.of(
                BATCH_SERVICE_NEEDS_BATCH,
                new Rule("headers come with a Message", ACKNOWLEDGMENT.is(MANUAL, NACK), PAYLOAD.is("payload")),
                new Rule("a batch is a list of payloads", DELIVERY.is(BATCH), PAYLOAD.is("`Message`")),
                new Rule(
                        "RabbitMQ keeps a failed message until it is nacked",
                        BINDER.is(RABBIT),
                        ACKNOWLEDGMENT.is(MANUAL)));
    }

    @Override
    public List<Refusal> refused() {
        return List.of(
                SERVICE_OF_BATCH_LISTENER,
                new Refusal(
                        "annotated `Function` for batches",
                        "needs a void method",
                        FUNCTION.is("`Function`"),
                        DELIVERY.is(BATCH),
                        ANNOTATED.is(LISTENER)),
                new Refusal("default on Kafka", "has no dead-letter topic", ON_FAILURE.is(DEFAULT), BINDER.is(KAFKA)));
    }

    /**
     * If a commit fails after the function has nacked, the binder's retry or dead-letter handler settles the message
     * again, which closes the channel.
     */
    @Override
    public boolean survivesFailures(Setup setup) {
        boolean commitsLast = setup.has(TRANSACTIONAL, ON_LISTENER)
                || setup.has(ANNOTATED, LISTENER) && setup.has(MODE, "`TRANSACTIONAL`");
        return !(setup.has(BINDER, RABBIT)
                && setup.has(ACKNOWLEDGMENT, NACK)
                && (setup.has(ATTEMPTS, "3") || setup.has(ON_FAILURE, DEAD_LETTERS))
                && commitsLast);
    }

    @Override
    public ListenerSource source(Setup setup) {
        ListenerSource source = new ListenerSource(setup);
        source.imports.addAll(List.of(
                "com.rabbitmq.client.Channel",
                "java.util.function.*",
                "org.springframework.amqp.support.AmqpHeaders",
                "org.springframework.kafka.support.*"));
        if (setup.has(PAYLOAD, "`Message`")) source.payload = ListenerSource.Payload.MESSAGE;
        boolean batch = setup.has(DELIVERY, BATCH);
        String input = batch ? "List<String>" : source.payload.type();
        if (setup.has(FUNCTION, "`Function`")) {
            source.supertypes = "implements Function<%s, %s>".formatted(input, batch ? "List<String>" : "String");
            source.methodName = "apply";
            source.returnType = REPLY;
        } else {
            source.supertypes = "implements Consumer<" + input + ">";
            source.methodName = "accept";
        }
        if (setup.has(ACKNOWLEDGMENT, MANUAL, NACK)) acknowledgeManually(setup, source);
        return source;
    }

    @Override
    public Destination configure(Setup setup, Application application) {
        application.autoConfigure("org\\.springframework\\.cloud\\.(stream|function)\\..*");
        application.autoConfigure(".*\\.(Integration|Jackson)AutoConfiguration");
        application.set("spring.cloud.function.definition", "listener");
        application.set("spring.cloud.stream.function.bindings.listener-in-0", "in");
        application.set("spring.cloud.stream.function.bindings.listener-out-0", "out");
        String in = "spring.cloud.stream.bindings.in.";
        application.set(in + "destination", application.name);
        application.set(in + "group", application.name);
        application.set(in + "content-type", "text/plain");
        application.set(in + "consumer.batch-mode", setup.has(DELIVERY, BATCH));
        application.set(in + "consumer.max-attempts", setup.get(ATTEMPTS));
        application.set(in + "consumer.back-off-initial-interval", 20);
        application.set("spring.cloud.stream.bindings.out.destination", application.name + KafkaTopic.OUTPUT);
        if (setup.has(ON_FAILURE, ERROR_FUNCTION)) {
            application.set(in + "error-handler-definition", "ignoreError");
            application.addBean("ignoreError", IgnoreError.class, beans -> new IgnoreError());
        }
        return setup.has(BINDER, KAFKA) ? bindKafka(setup, application) : bindRabbit(setup, application);
    }

    private static Destination bindKafka(Setup setup, Application application) {
        application.set("spring.cloud.stream.default-binder", "kafka");
        KafkaTopic.configureClients(application);
        String consumer = "spring.cloud.stream.kafka.bindings.in.consumer.";
        if (setup.has(ACKNOWLEDGMENT, MANUAL, NACK)) application.set(consumer + "ack-mode", "MANUAL");
        application.set(consumer + "enable-dlq", setup.has(ON_FAILURE, DEAD_LETTERS));
        application.set(consumer + "dlq-name", application.name + "-dlq");
        // The starter cannot tell what a customizer changes, so it would start a binding that has no dead-letter topic.
        if (setup.has(ACKNOWLEDGMENT, NACK) && !setup.has(ON_FAILURE, DEFAULT))
            application.addBean("shortPolls", ShortPolls.class, beans -> new ShortPolls());
        return new KafkaTopic(application.name, List.of(KafkaTopic.OUTPUT, "-dlq"));
    }

    private static Destination bindRabbit(Setup setup, Application application) {
        application.autoConfigure(".*\\.RabbitAutoConfiguration");
        application.set("spring.cloud.stream.default-binder", "rabbit");
        application.set("spring.rabbitmq.addresses", RabbitQueue.URL);
        String consumer = "spring.cloud.stream.rabbit.bindings.in.consumer.";
        application.set(consumer + "queue-name-group-only", true);
        application.set(consumer + "bind-queue", false);
        application.set(consumer + "prefetch", 100);
        application.set(consumer + "acknowledge-mode", setup.has(ACKNOWLEDGMENT, NACK) ? "MANUAL" : "AUTO");
        application.set(consumer + "republish-to-dlq", setup.has(ON_FAILURE, DEAD_LETTERS));
        application.set(consumer + "dead-letter-exchange", "amq.direct");
        if (setup.has(DELIVERY, BATCH)) {
            application.set(consumer + "enable-batching", true);
            application.set(consumer + "batch-size", 100);
            application.set(consumer + "receive-timeout", RabbitQueue.BATCH_GAP_MS);
        }
        return new RabbitQueue(QueueBuilder.durable(application.name).build(), application.handler);
    }

    private static void acknowledgeManually(Setup setup, ListenerSource source) {
        if (setup.has(BINDER, KAFKA)) {
            String acknowledgment = "input.getHeaders().get(KafkaHeaders.ACKNOWLEDGMENT, Acknowledgment.class)";
            source.acknowledge = acknowledgment + ".acknowledge()";
            source.giveUp = source.acknowledge;
            if (setup.has(ACKNOWLEDGMENT, NACK))
                source.redeliver = acknowledgment + ".nack(java.time.Duration.ofMillis(50))";
            return;
        }
        String call = "Handler.unchecked(() -> input.getHeaders().get(AmqpHeaders.CHANNEL, Channel.class)"
                + ".%s(input.getHeaders().get(AmqpHeaders.DELIVERY_TAG, Long.class), %s))";
        source.acknowledge = call.formatted("basicAck", "false");
        source.redeliver = call.formatted("basicNack", "false, true");
        source.giveUp = call.formatted("basicNack", "false, false");
    }

    static final class IgnoreError implements Consumer<ErrorMessage> {
        @Override
        public void accept(ErrorMessage error) {
            LoggerFactory.getLogger(IgnoreError.class).warn("Ignored a message", error.getPayload());
        }
    }

    /** A container resumes after {@code nack} only between polls, which take five seconds by default. */
    static final class ShortPolls implements ListenerContainerCustomizer<AbstractMessageListenerContainer<?, ?>> {
        @Override
        public void configure(AbstractMessageListenerContainer<?, ?> container, String destination, String group) {
            container.getContainerProperties().setPollTimeout(200);
        }
    }
}

package dedup.differential;

import static dedup.differential.Common.*;

import java.util.ArrayList;
import java.util.List;

/** The options of {@code @KafkaListener} and its container, and the listener that uses them. */
final class SpringKafka implements Framework {
    static final String MANUAL = "`MANUAL`";
    static final String MANUAL_IMMEDIATE = "`MANUAL_IMMEDIATE`";
    static final String DEFAULT = "default";
    static final String SEEKING = "`DefaultErrorHandler`";
    static final String NOT_SEEKING = "the same without seeks";
    static final String LOGGING = "`CommonLoggingErrorHandler`";
    static final String RETRY_TOPICS = "retry topics";
    private static final String PARAMETER = "`Acknowledgment` parameter";
    private static final String HEADER = "message header";
    private static final String THROWS = "throws";
    private static final String INDEX = "`BatchListenerFailedException`";
    private static final String NACK = "`nack`";
    private static final String RECORD = "`ConsumerRecord`";
    private static final String MESSAGE = "`Message`";

    static final Option ACK_MODE = new Option(
            "Ack mode", "`RECORD`", "`BATCH`", "`TIME`", "`COUNT`", "`COUNT_TIME`", MANUAL, MANUAL_IMMEDIATE);
    static final Option ASYNC_ACKS = new Option("Async acks", "off", "on");
    static final Option ERROR_HANDLER =
            new Option("Container error handling", DEFAULT, SEEKING, NOT_SEEKING, LOGGING, RETRY_TOPICS);
    static final Option KAFKA_TRANSACTION = new Option("Kafka transactions", "off", "on");
    private static final Option ACKNOWLEDGES = new Option("Acknowledged through", "container", PARAMETER, HEADER);
    private static final Option ON_FAILURE = new Option("Listener reports failure by", THROWS, INDEX, NACK);
    private static final Option PAYLOAD = new Option("Parameter", "payload", RECORD, MESSAGE);

    @Override
    public String id() {
        return "kafka";
    }

    @Override
    public List<Option> options() {
        return List.of(
                ACK_MODE,
                ASYNC_ACKS,
                ACKNOWLEDGES,
                ERROR_HANDLER,
                LISTENER_ERROR_HANDLER,
                ON_FAILURE,
                DELIVERY,
                LEVEL,
                PAYLOAD,
                RETURN_TYPE,
                KAFKA_TRANSACTION,
                TRANSACTIONAL,
                ANNOTATED,
                MODE,
                FAILURE,
                UNUSABLE_KEY);
    }

    @Override
    public List<Rule> impossible() {
        Option.Condition manual = ACK_MODE.is(MANUAL, MANUAL_IMMEDIATE);
        Option.Condition automatic = ACK_MODE.isNot(MANUAL, MANUAL_IMMEDIATE);
        Option.Condition asynchronous = RETURN_TYPE.is(FUTURE, MONO);
        Option.Condition batch = DELIVERY.is(BATCH);
        Option.Condition index = ON_FAILURE.is(INDEX);
        Option.Condition nack = ON_FAILURE.is(NACK);
        Option.Condition transactions = KAFKA_TRANSACTION.is("on");
        List<Rule> rules = new ArrayList<>(IMPOSSIBLE_RETURN_TYPES);
        rules.addAll(List.of(
                BATCH_SERVICE_NEEDS_BATCH,
                new Rule("only manual modes have an Acknowledgment", automatic, ACKNOWLEDGES.isNot("container")),
                new Rule(
                        "nobody would acknowledge",
                        manual,
                        ACKNOWLEDGES.is("container"),
                        RETURN_TYPE.isNot(FUTURE, MONO)),
                new Rule(
                        "the container acknowledges asynchronous results",
                        asynchronous,
                        ACKNOWLEDGES.isNot("container")),
                new Rule("asynchronous results need out-of-order commits", asynchronous, ASYNC_ACKS.is("off")),
                new Rule("async acks need a manual mode", ASYNC_ACKS.is("on"), automatic),
                new Rule("a transaction commits its offsets in order", ASYNC_ACKS.is("on"), transactions),
                new Rule("headers come with a Message", ACKNOWLEDGES.is(HEADER), PAYLOAD.isNot(MESSAGE)),
                new Rule("a batch's messages have no Acknowledgment", ACKNOWLEDGES.is(HEADER), batch),
                new Rule("nack needs an Acknowledgment", nack, ACKNOWLEDGES.is("container")),
                new Rule("nack is not allowed with async acks", nack, ASYNC_ACKS.is("on")),
                new Rule("a batch cannot be committed by record", batch, ACK_MODE.is("`RECORD`")),
                new Rule("retry topics do not support batches", batch, ERROR_HANDLER.is(RETRY_TOPICS)),
                new Rule("retry topics do not support transactions", transactions, ERROR_HANDLER.is(RETRY_TOPICS)),
                new Rule("handler methods are chosen by payload", LEVEL.is("class"), PAYLOAD.is(RECORD)),
                new Rule("a class receives a batch as payloads", LEVEL.is("class"), batch, PAYLOAD.is(MESSAGE)),
                new Rule("an index needs a batch", index, DELIVERY.is(SINGLE)),
                new Rule("an index needs the listener's own loop", index, ANNOTATED.is(BATCH_SERVICE)),
                new Rule("an index commits the offsets of work that rolls back", index, TRANSACTIONAL.is(ON_LISTENER)),
                new Rule(
                        "the same, in the transaction that the mode stands for",
                        index,
                        ANNOTATED.is(LISTENER),
                        MODE.is("`TRANSACTIONAL`"))));
        return rules;
    }

    @Override
    public List<Refusal> refused() {
        List<Refusal> refusals = new ArrayList<>(REFUSED_RETURN_TYPES);
        refusals.addAll(List.of(
                SERVICE_OF_BATCH_LISTENER,
                new Refusal(
                        "reply of an annotated batch listener",
                        "needs a void method",
                        RETURN_TYPE.is(REPLY),
                        DELIVERY.is(BATCH),
                        ANNOTATED.is(LISTENER)),
                new Refusal(
                        "default, without a listener `errorHandler` or Kafka transactions",
                        "has no error handler",
                        ERROR_HANDLER.is(DEFAULT),
                        LISTENER_ERROR_HANDLER.is(NONE),
                        KAFKA_TRANSACTION.is("off"))));
        return refusals;
    }

    /** With async acks, the container stays paused after a failed batch, and after a seek. */
    @Override
    public boolean survivesFailures(Setup setup) {
        return setup.has(ASYNC_ACKS, "off")
                || setup.has(LISTENER_ERROR_HANDLER, "returns")
                || setup.has(DELIVERY, SINGLE) && !setup.has(ERROR_HANDLER, DEFAULT, SEEKING);
    }

    @Override
    public ListenerSource source(Setup setup) {
        ListenerSource source = new ListenerSource(setup);
        source.imports.addAll(List.of(
                "org.apache.kafka.clients.consumer.ConsumerRecord",
                "org.springframework.kafka.annotation.*",
                "org.springframework.kafka.listener.BatchListenerFailedException",
                "org.springframework.kafka.support.*"));
        String listener = "@KafkaListener(id = \"${test.name}\", topics = \"${test.name}\"%s)"
                .formatted(setup.has(LISTENER_ERROR_HANDLER, NONE) ? "" : ", errorHandler = \"listenerErrorHandler\"");
        if (setup.has(LEVEL, "class")) {
            source.classAnnotations.add(listener);
            // Only the default handler can take a whole Message.
            source.methodAnnotations.add("@KafkaHandler(isDefault = " + setup.has(PAYLOAD, MESSAGE) + ")");
        } else {
            source.methodAnnotations.add(listener);
        }
        if (setup.has(RETURN_TYPE, REPLY)) source.methodAnnotations.add("@SendTo(\"${test.name}-replies\")");
        if (setup.has(PAYLOAD, MESSAGE)) source.payload = ListenerSource.Payload.MESSAGE;
        if (setup.has(PAYLOAD, RECORD)) {
            source.payload = new ListenerSource.Payload("ConsumerRecord<String, String>", "%s.value()", "%s.value()");
        }

        if (setup.has(ACKNOWLEDGES, PARAMETER)) source.extraParameters.add("Acknowledgment acknowledgment");
        String acknowledgment = setup.has(ACKNOWLEDGES, HEADER)
                ? "input.getHeaders().get(KafkaHeaders.ACKNOWLEDGMENT, Acknowledgment.class)"
                : "acknowledgment";
        if (setup.has(ACKNOWLEDGES, PARAMETER, HEADER)) source.acknowledge = acknowledgment + ".acknowledge()";
        if (setup.has(ON_FAILURE, NACK) && source.loops()) {
            source.onMessageFailure =
                    "if (handler.mayRetry(List.of(bodies.get(index)))) { %s.nack(index, %s); return%s; }"
                            .formatted(
                                    acknowledgment,
                                    "java.time.Duration.ofMillis(50)",
                                    setup.has(RETURN_TYPE, VOID) ? "" : " null");
        } else if (setup.has(ON_FAILURE, NACK)) {
            source.redeliver = "%s.nack(%sjava.time.Duration.ofMillis(50))"
                    .formatted(acknowledgment, setup.has(DELIVERY, BATCH) ? "0, " : "");
            source.giveUp = source.acknowledge;
        }
        if (setup.has(ON_FAILURE, INDEX))
            source.onMessageFailure = "throw new BatchListenerFailedException(\"failed\", error, index);";
        return source;
    }

    @Override
    public Destination configure(Setup setup, Application application) {
        return new KafkaBeans(setup, application).configure();
    }
}

package dedup.differential;

import static dedup.differential.Common.*;

import java.util.ArrayList;
import java.util.List;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.core.MessageProperties;
import org.springframework.amqp.core.QueueBuilder;
import org.springframework.amqp.rabbit.config.AbstractRabbitListenerContainerFactory;
import org.springframework.amqp.rabbit.config.SimpleRabbitListenerContainerFactory;
import org.springframework.amqp.rabbit.listener.api.RabbitListenerErrorHandler;
import org.springframework.amqp.support.converter.MessageConverter;
import org.springframework.amqp.support.converter.SimpleMessageConverter;
import org.springframework.beans.factory.config.BeanPostProcessor;

/** The options of {@code @RabbitListener} and its containers, and the application that uses them. */
final class SpringAmqp implements Framework {
    private static final String AUTO = "`AUTO`";
    private static final String MANUAL = "`MANUAL`";
    private static final String NO_ACKS = "`NONE`";
    private static final String PARAMETER = "`Channel` parameter";

    private static final String REQUEUE = "requeue";
    private static final String REJECT = "reject";
    private static final String STATELESS = "stateless retry";
    private static final String STATEFUL = "stateful retry";
    private static final String DELIVERY_LIMIT = "quorum queue's delivery limit";
    private static final String CHANNEL = "transacted channel";
    private static final String MANAGER = "database transaction manager";
    private static final String MESSAGE = "`Message`";
    private static final String AMQP_MESSAGE = "AMQP `Message`";

    private static final Option CONTAINER = new Option("Container", "simple", "direct");
    private static final Option ACK_MODE = new Option("Acknowledge mode", AUTO, MANUAL, NO_ACKS);
    private static final Option ACKNOWLEDGES = new Option("Acknowledged through", "container", PARAMETER);
    private static final Option ON_FAILURE =
            new Option("After a failure", REQUEUE, REJECT, STATELESS, STATEFUL, DELIVERY_LIMIT);
    private static final Option CONTAINER_TRANSACTION = new Option("Container transaction", NONE, CHANNEL, MANAGER);
    private static final Option PAYLOAD = new Option("Parameter", "payload", MESSAGE, AMQP_MESSAGE);

    @Override
    public String id() {
        return "rabbit";
    }

    @Override
    public List<Option> options() {
        return List.of(
                CONTAINER,
                ACK_MODE,
                ACKNOWLEDGES,
                ON_FAILURE,
                LISTENER_ERROR_HANDLER,
                DELIVERY,
                LEVEL,
                PAYLOAD,
                RETURN_TYPE,
                CONTAINER_TRANSACTION,
                TRANSACTIONAL,
                ANNOTATED,
                MODE,
                FAILURE,
                UNUSABLE_KEY);
    }

    @Override
    public List<Rule> impossible() {
        Option.Condition asynchronous = RETURN_TYPE.is(FUTURE, MONO);
        Option.Condition byListener = ACKNOWLEDGES.isNot("container");
        Option.Condition batch = DELIVERY.is(BATCH);
        List<Rule> rules = new ArrayList<>(IMPOSSIBLE_RETURN_TYPES);
        rules.addAll(List.of(
                BATCH_SERVICE_NEEDS_BATCH,
                new Rule("only MANUAL lets the listener acknowledge", ACK_MODE.isNot(MANUAL), byListener),
                new Rule(
                        "nobody would acknowledge",
                        ACK_MODE.is(MANUAL),
                        ACKNOWLEDGES.is("container"),
                        RETURN_TYPE.isNot(FUTURE, MONO)),
                new Rule("asynchronous results need MANUAL", asynchronous, ACK_MODE.isNot(MANUAL)),
                new Rule("the container acknowledges asynchronous results", asynchronous, byListener),
                new Rule(
                        "a transaction ends before asynchronous work", asynchronous, CONTAINER_TRANSACTION.isNot(NONE)),
                new Rule(
                        "retry advice does not see asynchronous failures",
                        asynchronous,
                        ON_FAILURE.is(STATELESS, STATEFUL)),
                new Rule(
                        "a listener that nacks gives retry advice no exception",
                        byListener,
                        ON_FAILURE.is(STATELESS, STATEFUL)),
                new Rule(
                        "a transaction manager acknowledges a second time",
                        ACK_MODE.is(MANUAL),
                        CONTAINER_TRANSACTION.is(MANAGER)),
                new Rule("delivery tags come with a message", batch, byListener, PAYLOAD.is("payload")),
                new Rule(
                        "a hidden failure still rolls back, and is requeued for ever",
                        CONTAINER_TRANSACTION.is(MANAGER),
                        LISTENER_ERROR_HANDLER.is("returns")),
                new Rule(
                        "NONE never redelivers",
                        ACK_MODE.is(NO_ACKS),
                        ON_FAILURE.is(REQUEUE, STATEFUL, DELIVERY_LIMIT)),
                new Rule("NONE cannot be transacted", ACK_MODE.is(NO_ACKS), CONTAINER_TRANSACTION.isNot(NONE)),
                new Rule("only the simple container forms batches", batch, CONTAINER.is("direct")),
                new Rule("a batch has no reply", batch, RETURN_TYPE.is(REPLY)),
                new Rule("stateful retry needs one message id", batch, ON_FAILURE.is(STATEFUL)),
                new Rule("handler methods are chosen by one payload", batch, LEVEL.is("class")),
                new Rule("handler methods are chosen by payload", LEVEL.is("class"), PAYLOAD.is(AMQP_MESSAGE))));
        return rules;
    }

    @Override
    public List<Refusal> refused() {
        List<Refusal> refusals = new ArrayList<>(REFUSED_RETURN_TYPES);
        refusals.add(SERVICE_OF_BATCH_LISTENER);
        refusals.add(new Refusal(NO_ACKS, "acknowledges messages on receipt", ACK_MODE.is(NO_ACKS)));
        return refusals;
    }

    @Override
    public boolean retriesForEver(Setup setup) {
        // Retries inside a failed transaction end in a rollback, which requeues the batch.
        if (setup.has(CONTAINER_TRANSACTION, MANAGER) && setup.has(ON_FAILURE, STATELESS)) return true;
        return setup.has(ACKNOWLEDGES, "container") && setup.has(ON_FAILURE, REQUEUE);
    }

    /** A rollback settles a message that the listener has settled itself, which closes the channel. */
    @Override
    public boolean survivesFailures(Setup setup) {
        boolean commitsLast = setup.has(TRANSACTIONAL, ON_LISTENER)
                || setup.has(ANNOTATED, LISTENER) && setup.has(MODE, "`TRANSACTIONAL`");
        return !(setup.has(ACKNOWLEDGES, PARAMETER) && setup.has(CONTAINER_TRANSACTION, CHANNEL) && commitsLast);
    }

    @Override
    public ListenerSource source(Setup setup) {
        ListenerSource source = new ListenerSource(setup);
        source.imports.addAll(List.of(
                "com.rabbitmq.client.Channel",
                "org.springframework.amqp.rabbit.annotation.*",
                "org.springframework.amqp.support.AmqpHeaders"));
        String listener = "@RabbitListener(queues = \"${test.name}\"%s)"
                .formatted(setup.has(LISTENER_ERROR_HANDLER, NONE) ? "" : ", errorHandler = \"listenerErrorHandler\"");
        if (setup.has(LEVEL, "class")) {
            source.classAnnotations.add(listener);
            // Only the default handler can take a whole Message.
            source.methodAnnotations.add("@RabbitHandler(isDefault = " + setup.has(PAYLOAD, MESSAGE) + ")");
        } else {
            source.methodAnnotations.add(listener);
        }
        // Every result is a reply. The broker drops these, because no queue has the name.
        if (!setup.has(RETURN_TYPE, VOID)) source.methodAnnotations.add("@SendTo(\"replies\")");
        if (setup.has(PAYLOAD, MESSAGE)) source.payload = ListenerSource.Payload.MESSAGE;
        if (setup.has(PAYLOAD, AMQP_MESSAGE))
            source.payload = ListenerSource.Payload.withBytes("org.springframework.amqp.core.Message");
        if (setup.has(ACKNOWLEDGES, PARAMETER)) acknowledgeManually(setup, source);
        return source;
    }

    @Override
    public Destination configure(Setup setup, Application application) {
        application.autoConfigure(".*\\.RabbitAutoConfiguration");
        application.set("spring.rabbitmq.addresses", RabbitQueue.URL);
        application.set("spring.rabbitmq.listener.type", setup.get(CONTAINER));
        String listener = "spring.rabbitmq.listener." + setup.get(CONTAINER) + ".";
        application.set(listener + "acknowledge-mode", setup.get(ACK_MODE).replace("`", ""));
        application.set(listener + "default-requeue-rejected", !setup.has(ON_FAILURE, REJECT));
        application.set(listener + "retry.enabled", setup.has(ON_FAILURE, STATELESS, STATEFUL));
        application.set(listener + "retry.stateless", setup.has(ON_FAILURE, STATELESS));
        application.set(listener + "retry.initial-interval", "20ms");
        if (setup.has(DELIVERY, BATCH)) {
            application.set(listener + "consumer-batch-enabled", true);
            application.set(listener + "batch-size", 100);
        }
        RabbitListenerErrorHandler errorHandler = (amqpMessage, channel, message, error) -> {
            if (setup.has(LISTENER_ERROR_HANDLER, "rethrows")) throw error;
            return null;
        };
        application.addBean("listenerErrorHandler", RabbitListenerErrorHandler.class, beans -> errorHandler);
        application.addBean("converter", MessageConverter.class, beans -> new TextReplies());
        application.addPostProcessor(new FactorySettings(setup, application));

        QueueBuilder queue = QueueBuilder.durable(application.name);
        if (setup.has(ON_FAILURE, DELIVERY_LIMIT)) queue.quorum().deliveryLimit(deliveryLimit(setup));
        return new RabbitQueue(queue.build(), application.handler);
    }

    /**
     * A failed commit restarts the simple container's consumer. Depending on timing, that uses several deliveries that
     * no listener sees, so the usual limit would drop the messages in some runs, even without dedup.
     */
    private static int deliveryLimit(Setup setup) {
        boolean restarts = setup.has(CONTAINER, "simple") && setup.has(CONTAINER_TRANSACTION, MANAGER);
        return restarts ? 2 * Handler.ATTEMPTS : Handler.ATTEMPTS - 1;
    }

    private static void acknowledgeManually(Setup setup, ListenerSource source) {
        boolean batch = setup.has(DELIVERY, BATCH);
        String last = source.loops() ? "input.get(position)" : batch ? "input.get(input.size() - 1)" : "input";
        String tag = setup.has(PAYLOAD, AMQP_MESSAGE)
                ? last + ".getMessageProperties().getDeliveryTag()"
                : last + ".getHeaders().get(AmqpHeaders.DELIVERY_TAG, Long.class)";
        source.extraParameters.add("Channel channel");
        if (setup.has(PAYLOAD, "payload")) {
            tag = "tag";
            source.extraParameters.add("@Header(AmqpHeaders.DELIVERY_TAG) long tag");
        }
        String call = "Handler.unchecked(() -> channel.%%s(%s, %s%%s))".formatted(tag, batch && !source.loops());
        String acknowledge = call.formatted("basicAck", "");
        String redeliver = call.formatted("basicNack", ", " + !setup.has(ON_FAILURE, REJECT));
        String giveUp = call.formatted("basicNack", ", false");
        if (source.loops()) {
            // A lambda cannot capture the loop's index.
            source.afterMessage = "int position = index; " + acknowledge + ";";
            source.onMessageFailure =
                    "int position = index; if (handler.mayRetry(List.of(bodies.get(index)))) %s; else %s;"
                            .formatted(redeliver, giveUp);
        } else {
            source.acknowledge = acknowledge;
            source.redeliver = redeliver;
            source.giveUp = giveUp;
        }
    }

    /** Sends any result as text. */
    private static final class TextReplies extends SimpleMessageConverter {
        @Override
        protected Message createMessage(Object result, MessageProperties properties) {
            return super.createMessage(String.valueOf(result), properties);
        }
    }

    /** The settings for which Spring Boot has no property. */
    private record FactorySettings(Setup setup, Application application) implements BeanPostProcessor {
        @Override
        public Object postProcessBeforeInitialization(Object bean, String name) {
            if (bean instanceof AbstractRabbitListenerContainerFactory<?> factory) {
                factory.setChannelTransacted(!setup.has(CONTAINER_TRANSACTION, NONE));
                if (setup.has(CONTAINER_TRANSACTION, MANAGER)) factory.setTransactionManager(application.database);
            }
            if (bean instanceof SimpleRabbitListenerContainerFactory factory)
                factory.setReceiveTimeout(RabbitQueue.BATCH_GAP_MS);
            return bean;
        }
    }
}

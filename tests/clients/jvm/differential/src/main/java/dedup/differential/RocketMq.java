package dedup.differential;

import static dedup.differential.Common.*;

import java.util.List;
import org.apache.rocketmq.spring.support.DefaultRocketMQListenerContainer;
import org.springframework.beans.factory.config.BeanPostProcessor;

/** The options of {@code @RocketMQMessageListener}, and the application that uses them. */
final class RocketMq implements Framework {
    private static final String ORDERLY = "`ORDERLY`";
    private static final String BROADCASTING = "`BROADCASTING`";

    private static final Option CONSUME_MODE = new Option("`consumeMode`", "`CONCURRENTLY`", ORDERLY);
    private static final Option MESSAGE_MODEL = new Option("`messageModel`", "`CLUSTERING`", BROADCASTING);
    private static final Option RETRIES = new Option("`maxReconsumeTimes`", "default", "set");
    private static final Option THREADS = new Option("Consumer threads", "one", "several");
    private static final Option PAYLOAD = new Option("Parameter", "payload", "`MessageExt`");

    @Override
    public String id() {
        return "rocketmq";
    }

    @Override
    public List<Option> options() {
        return List.of(
                CONSUME_MODE,
                MESSAGE_MODEL,
                RETRIES,
                THREADS,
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
                new Rule("broadcasts cannot be orderly", CONSUME_MODE.is(ORDERLY), MESSAGE_MODEL.is(BROADCASTING)),
                new Rule("the listener receives no batches", ANNOTATED.is(BATCH_SERVICE)));
    }

    @Override
    public List<Refusal> refused() {
        return List.of();
    }

    @Override
    public boolean retriesForEver(Setup setup) {
        return setup.has(RETRIES, "default") && setup.has(CONSUME_MODE, ORDERLY);
    }

    @Override
    public ListenerSource source(Setup setup) {
        ListenerSource source = new ListenerSource(setup);
        source.imports.addAll(List.of(
                "org.apache.rocketmq.common.message.MessageExt",
                "org.apache.rocketmq.spring.annotation.*",
                "org.apache.rocketmq.spring.core.RocketMQListener"));
        int threads = setup.has(THREADS, "one") ? 1 : 4;
        source.classAnnotations.add("""
                @RocketMQMessageListener(topic = "${test.name}", consumerGroup = "${test.name}",
                        consumeMode = ConsumeMode.%s, messageModel = MessageModel.%s, maxReconsumeTimes = %d,
                        consumeThreadNumber = %d, consumeThreadMax = %d, suspendCurrentQueueTimeMillis = 20)""".formatted(
                        setup.get(CONSUME_MODE).replace("`", ""),
                        setup.get(MESSAGE_MODEL).replace("`", ""),
                        setup.has(RETRIES, "set") ? Handler.ATTEMPTS - 1 : -1,
                        threads,
                        threads));
        if (setup.has(PAYLOAD, "`MessageExt`")) source.payload = ListenerSource.Payload.withBytes("MessageExt");
        source.supertypes = "implements RocketMQListener<" + source.payload.type() + ">";
        source.methodName = "onMessage";
        return source;
    }

    @Override
    public Destination configure(Setup setup, Application application) {
        application.autoConfigure(".*\\.RocketMQAutoConfiguration");
        application.set("rocketmq.name-server", RocketMqTopic.ADDRESS);
        RocketMqTopic topic = new RocketMqTopic(application.name);
        application.addPostProcessor(new BeanPostProcessor() {
            @Override
            public Object postProcessAfterInitialization(Object bean, String name) {
                if (bean instanceof DefaultRocketMQListenerContainer container) topic.watch(container.getConsumer());
                return bean;
            }
        });
        return topic;
    }
}

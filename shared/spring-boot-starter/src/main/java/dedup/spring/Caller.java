package dedup.spring;

import java.util.Map;
import java.util.Optional;
import org.springframework.amqp.AmqpRejectAndDontRequeueException;

/**
 * What kind of code is calling a method. It is read from the stack, so that it also works for a service method that a
 * listener calls. Only failures and waits pay for the stack walk.
 */
enum Caller {
    KAFKA,
    RABBITMQ,
    ROCKETMQ,
    OTHER_LISTENER,
    APPLICATION;

    private static final Map<String, Caller> PACKAGES = Map.of(
            "org.springframework.kafka.listener.", KAFKA,
            "org.springframework.amqp.rabbit.listener.", RABBITMQ,
            "org.springframework.jms.listener.", OTHER_LISTENER,
            "org.apache.rocketmq.client.impl.consumer.", ROCKETMQ,
            "org.apache.rocketmq.client.java.impl.consumer.", OTHER_LISTENER);

    static Caller current() {
        return StackWalker.getInstance()
                .walk(frames -> frames.flatMap(frame -> of(frame.getClassName()).stream())
                        .findFirst())
                .orElse(APPLICATION);
    }

    /** Returns the exception that makes this caller's container dead-letter the message. */
    MessageRejectedException deadLetter(MessageRejectedException error) {
        return this == RABBITMQ ? Rabbit.withoutRequeue(error) : error;
    }

    private static Optional<Caller> of(String className) {
        return PACKAGES.entrySet().stream()
                .filter(entry -> className.startsWith(entry.getKey()))
                .map(Map.Entry::getValue)
                .findFirst();
    }

    /** A class of its own, because spring-amqp is optional. */
    private static final class Rabbit {
        /** The container searches the causes, so application code can still catch the original type. */
        static MessageRejectedException withoutRequeue(MessageRejectedException error) {
            Throwable cause = new AmqpRejectAndDontRequeueException(error.getMessage(), error.getCause());
            return new MessageRejectedException(
                    error.reason(), error.getMessage(), error.result().orElse(null), cause);
        }
    }
}

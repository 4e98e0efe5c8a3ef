package dedup.spring;

import org.springframework.amqp.AmqpRejectAndDontRequeueException;
import org.springframework.amqp.ImmediateRequeueAmqpException;

/** What kind of code is calling a method, directly or through other methods. */
enum Caller {
    KAFKA,
    /** Spring AMQP's containers for AMQP 0.9.1. */
    RABBITMQ,
    /** Spring AMQP's containers for AMQP 1.0. */
    AMQP,
    ROCKETMQ,
    OTHER_LISTENER,
    APPLICATION;

    boolean isSpringAmqp() {
        return this == RABBITMQ || this == AMQP;
    }

    /** Returns the exception that makes this caller's container dead-letter the message. */
    MessageRejectedException deadLetter(MessageRejectedException error) {
        return isSpringAmqp() ? Amqp.withoutRequeue(error) : error;
    }

    /** Returns the exception that makes this caller's container keep the message. */
    RetryLaterException requeue(RetryLaterException error) {
        return isSpringAmqp() ? Amqp.withRequeue(error) : error;
    }

    /**
     * A class of its own, because spring-amqp is optional. The container searches the causes, so application code can
     * still catch the original type.
     */
    private static final class Amqp {
        static MessageRejectedException withoutRequeue(MessageRejectedException error) {
            Throwable cause = new AmqpRejectAndDontRequeueException(error.getMessage(), error.getCause());
            return new MessageRejectedException(
                    error.reason(), error.getMessage(), error.result().orElse(null), cause);
        }

        static RetryLaterException withRequeue(RetryLaterException error) {
            Throwable cause = new ImmediateRequeueAmqpException(error.getMessage(), error.getCause());
            return new RetryLaterException(error.reason(), error.retryAfter(), error.getMessage(), cause);
        }
    }
}

package dedup.spring.annotation;

import dedup.spring.MessageRejectedException;
import dedup.spring.RetryLaterException;
import dedup.spring.rabbit.AmqpErrors;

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
        return isSpringAmqp() ? AmqpErrors.withoutRequeue(error) : error;
    }

    /** Returns the exception that makes this caller's container keep the message. */
    RetryLaterException requeue(RetryLaterException error) {
        return isSpringAmqp() ? AmqpErrors.withRequeue(error) : error;
    }
}

package dedup.spring.rabbit;

import dedup.spring.MessageRejectedException;
import dedup.spring.RetryLaterException;
import org.springframework.amqp.AmqpRejectAndDontRequeueException;
import org.springframework.amqp.ImmediateRequeueAmqpException;

/**
 * Tells a Spring AMQP container whether to requeue a message. The container searches the causes, so application code
 * can still catch the original type.
 */
public final class AmqpErrors {
    private AmqpErrors() {}

    public static MessageRejectedException withoutRequeue(MessageRejectedException error) {
        Throwable cause = new AmqpRejectAndDontRequeueException(error.getMessage(), error.getCause());
        return new MessageRejectedException(
                error.reason(), error.getMessage(), error.result().orElse(null), cause);
    }

    public static RetryLaterException withRequeue(RetryLaterException error) {
        Throwable cause = new ImmediateRequeueAmqpException(error.getMessage(), error.getCause());
        return new RetryLaterException(error.reason(), error.retryAfter(), error.getMessage(), cause);
    }
}

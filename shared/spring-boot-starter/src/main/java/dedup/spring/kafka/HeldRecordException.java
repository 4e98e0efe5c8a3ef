package dedup.spring.kafka;

import dedup.spring.RetryLaterException;

/** Carries a wait to {@link KafkaHoldHandler}. Unlike a {@link RetryLaterException}, no handler can have thrown it. */
public final class HeldRecordException extends RuntimeException {
    private static final long serialVersionUID = 1;

    public HeldRecordException(RetryLaterException wait) {
        super(wait.getMessage(), wait);
    }

    RetryLaterException reason() {
        return (RetryLaterException) getCause();
    }
}

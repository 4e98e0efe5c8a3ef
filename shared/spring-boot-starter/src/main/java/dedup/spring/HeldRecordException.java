package dedup.spring;

/** Carries a wait to {@link KafkaHoldHandler}. Unlike a {@link RetryLaterException}, no handler can have thrown it. */
final class HeldRecordException extends RuntimeException {
    private static final long serialVersionUID = 1;

    HeldRecordException(RetryLaterException wait) {
        super(wait.getMessage(), wait);
    }

    RetryLaterException reason() {
        return (RetryLaterException) getCause();
    }
}

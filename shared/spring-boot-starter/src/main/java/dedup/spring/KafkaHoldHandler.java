package dedup.spring;

import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.common.TopicPartition;
import org.springframework.kafka.KafkaException;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.support.TopicPartitionOffset;
import org.springframework.util.ReflectionUtils;

/**
 * Redelivers records after a {@link RetryLaterException}, while the consumer keeps polling. The application's own error
 * handler sees only other exceptions, so waiting never uses up its retries.
 */
final class KafkaHoldHandler implements CommonErrorHandler {
    private final CommonErrorHandler delegate;
    /** Set while the delegate retries a batch itself. An exception would not reach this handler then. */
    private final ThreadLocal<Boolean> delegating = ThreadLocal.withInitial(() -> false);

    KafkaHoldHandler(CommonErrorHandler delegate) {
        this.delegate = delegate;
    }

    boolean isDelegating() {
        return delegating.get();
    }

    @Override
    public void handleRemaining(
            Exception error,
            List<ConsumerRecord<?, ?>> records,
            Consumer<?, ?> consumer,
            MessageListenerContainer container) {
        Optional<RetryLaterException> hold = findHold(error);
        if (hold.isPresent()) throw redeliver(hold.get(), records, Set.of(partition(records.get(0))), consumer);
        delegate.handleRemaining(error, records, consumer, container);
    }

    @Override
    public void handleBatch(
            Exception error,
            ConsumerRecords<?, ?> records,
            Consumer<?, ?> consumer,
            MessageListenerContainer container,
            Runnable listener) {
        Optional<RetryLaterException> hold = findHold(error);
        if (hold.isPresent()) throw redeliver(hold.get(), records, records.partitions(), consumer);
        delegate.handleBatch(error, records, consumer, container, waitingInPlace(listener));
    }

    /** Without seeks, the container keeps the unhandled records and presents them again after its next poll. */
    @Override
    public boolean handleOne(
            Exception error, ConsumerRecord<?, ?> record, Consumer<?, ?> consumer, MessageListenerContainer container) {
        return findHold(error).isEmpty() && delegate.handleOne(error, record, consumer, container);
    }

    @Override
    @SuppressWarnings("unchecked")
    public <K, V> ConsumerRecords<K, V> handleBatchAndReturnRemaining(
            Exception error,
            ConsumerRecords<?, ?> records,
            Consumer<?, ?> consumer,
            MessageListenerContainer container,
            Runnable listener) {
        if (findHold(error).isPresent()) return (ConsumerRecords<K, V>) records;
        return delegate.handleBatchAndReturnRemaining(error, records, consumer, container, waitingInPlace(listener));
    }

    @Override
    public void handleOtherException(
            Exception error, Consumer<?, ?> consumer, MessageListenerContainer container, boolean batchListener) {
        delegate.handleOtherException(error, consumer, container, batchListener);
    }

    @Override
    public boolean seeksAfterHandling() {
        return delegate.seeksAfterHandling();
    }

    @Override
    public boolean deliveryAttemptHeader() {
        return delegate.deliveryAttemptHeader();
    }

    @Override
    public int deliveryAttempt(TopicPartitionOffset offset) {
        return delegate.deliveryAttempt(offset);
    }

    @Override
    public void clearThreadState() {
        delegate.clearThreadState();
    }

    /** Overrides a method that only Spring Kafka 4 has and calls. */
    public void clearThreadStateFor(Collection<TopicPartition> partitions) {
        ReflectionUtils.invokeMethod(
                ReflectionUtils.findMethod(CommonErrorHandler.class, "clearThreadStateFor", Collection.class),
                delegate,
                partitions);
    }

    @Override
    public boolean isAckAfterHandle() {
        return delegate.isAckAfterHandle();
    }

    @Override
    public void setAckAfterHandle(boolean ack) {
        delegate.setAckAfterHandle(ack);
    }

    @Override
    public void onPartitionsAssigned(
            Consumer<?, ?> consumer, Collection<TopicPartition> partitions, Runnable publishPause) {
        delegate.onPartitionsAssigned(consumer, partitions, publishPause);
    }

    private Runnable waitingInPlace(Runnable listener) {
        return () -> {
            delegating.set(true);
            try {
                listener.run();
            } finally {
                delegating.remove();
            }
        };
    }

    /** Returns an exception to throw, because the container commits the offsets if a handler returns normally. */
    private static KafkaException redeliver(
            RetryLaterException hold,
            Iterable<? extends ConsumerRecord<?, ?>> records,
            Set<TopicPartition> held,
            Consumer<?, ?> consumer) {
        Map<TopicPartition, Long> firstOffsets = new HashMap<>();
        records.forEach(record -> firstOffsets.putIfAbsent(partition(record), record.offset()));
        firstOffsets.keySet().retainAll(consumer.assignment());
        firstOffsets.forEach(consumer::seek);

        // The parent container's methods take a lock that is held during shutdown, so use this thread's own.
        MessageListenerContainer container = KafkaContainers.current();
        for (TopicPartition partition : held) {
            if (container == null || container.isPartitionPauseRequested(partition)) continue;
            container.pausePartition(partition);
            CompletableFuture.delayedExecutor(Waiter.delayMs(hold), TimeUnit.MILLISECONDS, Runnable::run)
                    .execute(() -> container.resumePartition(partition));
        }
        return new KafkaException("Records are held for redelivery", KafkaException.Level.DEBUG, hold);
    }

    private static Optional<RetryLaterException> findHold(Exception error) {
        return Causes.find(error, RetryLaterException.class);
    }

    private static TopicPartition partition(ConsumerRecord<?, ?> record) {
        return new TopicPartition(record.topic(), record.partition());
    }
}

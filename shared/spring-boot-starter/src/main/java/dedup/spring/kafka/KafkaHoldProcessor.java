package dedup.spring.kafka;

import java.util.List;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.springframework.kafka.listener.AfterRollbackProcessor;
import org.springframework.kafka.listener.ContainerProperties.EOSMode;
import org.springframework.kafka.listener.DeliveryAttemptAware;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.kafka.support.TopicPartitionOffset;

/** The counterpart of {@link KafkaHoldHandler} for containers with a transaction manager. */
record KafkaHoldProcessor<K, V>(AfterRollbackProcessor<K, V> delegate)
        implements AfterRollbackProcessor<K, V>, DeliveryAttemptAware {

    @Override
    public void process(
            List<ConsumerRecord<K, V>> records,
            Consumer<K, V> consumer,
            MessageListenerContainer container,
            Exception error,
            boolean recoverable,
            EOSMode mode) {
        KafkaRedelivery.findHold(error)
                .ifPresentOrElse(
                        hold -> KafkaRedelivery.holdFirst(hold, records, consumer),
                        () -> delegate.process(records, consumer, container, error, recoverable, mode));
    }

    @Override
    public void processBatch(
            ConsumerRecords<K, V> records,
            List<ConsumerRecord<K, V>> list,
            Consumer<K, V> consumer,
            MessageListenerContainer container,
            Exception error,
            boolean recoverable,
            EOSMode mode) {
        KafkaRedelivery.findHold(error)
                .ifPresentOrElse(
                        hold -> KafkaRedelivery.holdAll(hold, records, consumer),
                        () -> delegate.processBatch(records, list, consumer, container, error, recoverable, mode));
    }

    @Override
    public void clearThreadState() {
        delegate.clearThreadState();
    }

    @Override
    public boolean isProcessInTransaction() {
        return delegate.isProcessInTransaction();
    }

    @Override
    public int deliveryAttempt(TopicPartitionOffset offset) {
        return delegate instanceof DeliveryAttemptAware aware ? aware.deliveryAttempt(offset) : 1;
    }
}

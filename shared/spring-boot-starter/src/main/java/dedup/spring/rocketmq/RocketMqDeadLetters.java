package dedup.spring.rocketmq;

import java.util.List;
import java.util.function.Predicate;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.exception.MQBrokerException;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.exception.RemotingException;

/**
 * Moves messages to {@code %DLQ%<group>} in the modes in which RocketMQ does not. An orderly consumer would retry a
 * rejected message for ever, and a broadcast consumer would drop a failed one.
 */
record RocketMqDeadLetters(DefaultMQPushConsumer consumer, boolean dropsFailures) {
    private static final Log LOG = LogFactory.getLog("dedup.spring.RocketMqDeadLetters");
    /** The delay level that makes the broker dead-letter a message without retries. */
    private static final int DEAD_LETTER_LEVEL = -1;

    /** @param pushConsumer a consumer that has not started yet */
    static void install(Object pushConsumer, boolean broadcast) {
        DefaultMQPushConsumer consumer = (DefaultMQPushConsumer) pushConsumer;
        if (consumer.getMessageListener() instanceof MessageListenerOrderly listener) {
            RocketMqDeadLetters deadLetters = new RocketMqDeadLetters(consumer, false);
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> deadLetters.deliver(
                            messages, one -> listener.consumeMessage(one, context) == ConsumeOrderlyStatus.SUCCESS)
                    ? ConsumeOrderlyStatus.SUCCESS
                    : ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT);
        } else if (broadcast && consumer.getMessageListener() instanceof MessageListenerConcurrently listener) {
            RocketMqDeadLetters deadLetters = new RocketMqDeadLetters(consumer, true);
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> deadLetters.deliver(
                            messages,
                            one -> listener.consumeMessage(one, context) == ConsumeConcurrentlyStatus.CONSUME_SUCCESS)
                    ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS
                    : ConsumeConcurrentlyStatus.RECONSUME_LATER);
        }
    }

    /** Returns false at the first message that failed and was not dead-lettered. */
    private boolean deliver(List<MessageExt> messages, Predicate<List<MessageExt>> listener) {
        for (MessageExt message : messages) {
            try (RocketMqDelivery delivery = new RocketMqDelivery(dropsFailures)) {
                if (!listener.test(List.of(message)) && !(delivery.needsDeadLetter() && deadLetter(message))) {
                    return false;
                }
            }
        }
        return true;
    }

    @SuppressWarnings("deprecation") // The client has no other call that dead-letters a message.
    private boolean deadLetter(MessageExt message) {
        try {
            consumer.sendMessageBack(message, DEAD_LETTER_LEVEL, message.getBrokerName());
            return true;
        } catch (RemotingException | MQBrokerException | MQClientException | InterruptedException error) {
            // The interrupt flag stays clear, or RocketMQ would commit the message's offset.
            LOG.error("Cannot dead-letter the message " + message.getMsgId(), error);
            return false;
        }
    }
}

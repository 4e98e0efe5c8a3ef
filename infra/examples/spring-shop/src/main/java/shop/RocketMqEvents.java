package shop;

import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.springframework.context.annotation.Profile;
import org.springframework.stereotype.Component;

/** Consumes events from RocketMQ. The broker retries a failed message and then moves it to {@code %DLQ%<group>}. */
@Component
@Profile("rocketmq & !send")
@RocketMQMessageListener(
        topic = "${shop.topic}",
        consumerGroup = "${shop.group}",
        consumeFromWhere = ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET)
class RocketMqEvents implements RocketMQListener<ShopEvent> {
    private final EventHandler handler;

    RocketMqEvents(EventHandler handler) {
        this.handler = handler;
    }

    @Override
    public void onMessage(ShopEvent event) {
        handler.handle(event);
    }
}

package dedup.spring;

import java.util.stream.Stream;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.beans.factory.config.BeanPostProcessor;

/**
 * Turns off RocketMQ's consume timeout for {@link Idempotent} listeners. It would redeliver a waiting message every 15
 * minutes, and dead-letter it in the end. A redelivery cannot replace a slow listener, which still holds its key.
 */
final class RocketMqContainers implements BeanPostProcessor {
    /** By name, to avoid a dependency for one property. */
    private static final String CONTAINER = "org.apache.rocketmq.spring.support.DefaultRocketMQListenerContainer";

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        if (!bean.getClass().getName().equals(CONTAINER)) return bean;
        BeanWrapper container = new BeanWrapperImpl(bean);
        boolean idempotent = Stream.of("rocketMQListener", "rocketMQReplyListener")
                .flatMap(property -> Stream.ofNullable(container.getPropertyValue(property)))
                .map(AopUtils::getTargetClass)
                .anyMatch(RocketMqContainers::hasIdempotentMethod);
        if (idempotent) container.setPropertyValue("consumer.consumeTimeout", Integer.MAX_VALUE);
        return bean;
    }

    private static boolean hasIdempotentMethod(Class<?> type) {
        return Stream.of(type.getMethods()).anyMatch(method -> IdempotentMethods.annotation(method, type) != null);
    }
}

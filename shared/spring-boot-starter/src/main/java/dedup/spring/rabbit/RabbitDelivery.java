package dedup.spring.rabbit;

import java.util.List;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.amqp.core.AcknowledgeMode;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.core.MessageListener;
import org.springframework.amqp.core.MessageProperties;
import org.springframework.amqp.rabbit.listener.AbstractMessageListenerContainer;
import org.springframework.amqp.support.AmqpHeaders;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.DirectFieldAccessor;

/**
 * The messages that a container with manual acknowledgment is delivering on this thread. A {@code Channel} parameter
 * shows neither their tags nor the container's mode.
 *
 * @param hasMoreParts whether later messages of a producer's batch will arrive with the same tag
 * @param requeues the container's {@code defaultRequeueRejected}
 */
public record RabbitDelivery(List<Long> tags, boolean hasMoreParts, boolean requeues) {
    private static final ThreadLocal<RabbitDelivery> CURRENT = new ThreadLocal<>();

    /** Returns null outside such a container. */
    public static RabbitDelivery current() {
        return CURRENT.get();
    }

    /** Returns the tags for one of the method's messages, or none if the listener's adapter has changed the batch. */
    public List<Long> tagsOf(int index, int batchSize) {
        if (batchSize == tags.size()) return List.of(tags.get(index));
        return batchSize == 1 || tags.size() == 1 ? tags : List.of();
    }

    /** A class of its own, because spring-rabbit is optional. */
    record Tracker(boolean requeues) implements MethodInterceptor {
        static void install(AbstractMessageListenerContainer container) {
            if (container.getAcknowledgeMode() != AcknowledgeMode.MANUAL) return;
            // The getter is protected.
            Object requeues = new DirectFieldAccessor(container).getPropertyValue("defaultRequeueRejected");
            ProxyFactory proxy = new ProxyFactory(container.getMessageListener());
            proxy.addAdvice(new Tracker(Boolean.TRUE.equals(requeues)));
            container.setMessageListener((MessageListener) proxy.getProxy());
        }

        @Override
        public Object invoke(MethodInvocation invocation) throws Throwable {
            if (!invocation.getMethod().getName().startsWith("onMessage")) return invocation.proceed();
            Object data = invocation.getArguments()[0];
            List<Long> tags = (data instanceof List<?> batch ? batch : List.of(data))
                    .stream()
                            .map(each -> ((Message) each).getMessageProperties().getDeliveryTag())
                            .toList();
            boolean hasMoreParts = data instanceof Message message && hasMoreParts(message.getMessageProperties());
            CURRENT.set(new RabbitDelivery(tags, hasMoreParts, requeues));
            try {
                return invocation.proceed();
            } finally {
                CURRENT.remove();
            }
        }

        /** The container removes the format header when it splits a batch. */
        private static boolean hasMoreParts(MessageProperties properties) {
            return properties.getHeaders().containsKey(AmqpHeaders.BATCH_SIZE)
                    && !properties.getHeaders().containsKey(MessageProperties.SPRING_BATCH_FORMAT)
                    && !properties.isLastInBatch();
        }
    }
}

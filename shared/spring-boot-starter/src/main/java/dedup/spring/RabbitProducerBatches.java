package dedup.spring;

import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;
import org.aopalliance.intercept.MethodInterceptor;
import org.aopalliance.intercept.MethodInvocation;
import org.springframework.amqp.core.AcknowledgeMode;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.rabbit.batch.BatchingStrategy;
import org.springframework.amqp.rabbit.listener.AbstractMessageListenerContainer;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.DirectFieldAccessor;

/**
 * Continues a producer's batch after one of its messages is rejected. The container splits such a delivery and would
 * stop at the first exception. The rejection is thrown at the end instead, because only the whole delivery can be
 * dead-lettered.
 */
final class RabbitProducerBatches implements MethodInterceptor {
    private RabbitProducerBatches() {}

    static void install(AbstractMessageListenerContainer container) {
        // The listener would acknowledge the delivery at its last message, before the container rejects it.
        if (container.getAcknowledgeMode() == AcknowledgeMode.MANUAL) return;
        // The getter is protected.
        Object strategy = new DirectFieldAccessor(container).getPropertyValue("batchingStrategy");
        ProxyFactory proxy = new ProxyFactory(strategy);
        proxy.addAdvice(new RabbitProducerBatches());
        container.setBatchingStrategy((BatchingStrategy) proxy.getProxy());
    }

    @Override
    public Object invoke(MethodInvocation invocation) throws Throwable {
        if (!invocation.getMethod().getName().equals("deBatch")) return invocation.proceed();
        @SuppressWarnings("unchecked") // The signature of deBatch.
        Consumer<Message> listener = (Consumer<Message>) invocation.getArguments()[1];
        List<RuntimeException> rejections = new ArrayList<>();
        invocation.getArguments()[1] = (Consumer<Message>) message -> {
            try {
                listener.accept(message);
            } catch (RuntimeException error) {
                if (Causes.find(error, MessageRejectedException.class).isEmpty()) throw error;
                rejections.add(error);
            }
        };
        invocation.proceed();
        if (!rejections.isEmpty()) throw rejections.get(0);
        return null;
    }
}

package dedup.spring.kafka;

import dedup.spring.verdict.BatchRejections;
import org.aopalliance.intercept.MethodInterceptor;
import org.springframework.aop.ProxyMethodInvocation;
import org.springframework.aop.framework.AopProxyUtils;
import org.springframework.aop.framework.ProxyFactory;
import org.springframework.beans.DirectFieldAccessor;
import org.springframework.kafka.listener.DelegatingMessageListener;
import org.springframework.kafka.listener.adapter.MessagingMessageListenerAdapter;

/**
 * Keeps a rejection that has interrupted a batch from the listener's {@code errorHandler}. If that returned, the
 * records behind the rejected one would be committed unprocessed. The handler gets the rejection when {@link
 * KafkaBatchRejections} delivers the record by itself.
 */
final class KafkaListenerErrors {
    private static final String FIELD = "errorHandler";
    /** The size of the batch that is being delivered as a whole. */
    private static final ThreadLocal<Integer> BATCH_SIZE = new ThreadLocal<>();

    private KafkaListenerErrors() {}

    static void install(Object listener) {
        Object target = AopProxyUtils.getSingletonTarget(listener);
        if (target != null) {
            install(target);
        } else if (listener instanceof DelegatingMessageListener<?> filter) {
            install(filter.getDelegate());
        } else if (listener instanceof MessagingMessageListenerAdapter<?, ?>) {
            // The adapter takes its handler only in the constructor.
            DirectFieldAccessor adapter = new DirectFieldAccessor(listener);
            Object handler = adapter.isReadableProperty(FIELD) ? adapter.getPropertyValue(FIELD) : null;
            if (handler != null) adapter.setPropertyValue(FIELD, bypassed(handler));
        }
    }

    static Object deliverWhole(int batchSize, ProxyMethodInvocation call) throws Throwable {
        BATCH_SIZE.set(batchSize);
        try {
            return call.invocableClone().proceed();
        } finally {
            BATCH_SIZE.remove();
        }
    }

    private static Object bypassed(Object handler) {
        ProxyFactory proxy = new ProxyFactory(handler);
        proxy.addAdvice((MethodInterceptor) call -> {
            Integer size = BATCH_SIZE.get();
            for (Object argument : call.getArguments()) {
                if (size != null && argument instanceof Exception error && BatchRejections.interrupts(error, size)) {
                    throw error;
                }
            }
            return call.proceed();
        });
        return proxy.getProxy();
    }
}

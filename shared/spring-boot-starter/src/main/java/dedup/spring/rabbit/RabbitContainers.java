package dedup.spring.rabbit;

import org.springframework.amqp.rabbit.listener.AbstractMessageListenerContainer;
import org.springframework.amqp.rabbit.listener.RabbitListenerEndpointRegistry;
import org.springframework.amqp.rabbit.listener.SimpleMessageListenerContainer;
import org.springframework.context.ApplicationContext;
import org.springframework.context.SmartLifecycle;

/** Prepares the {@code @RabbitListener} containers for batch rejections and manual acknowledgment. */
public final class RabbitContainers implements SmartLifecycle {
    private final ApplicationContext context;
    private volatile boolean installed;

    public RabbitContainers(ApplicationContext context) {
        this.context = context;
    }

    @Override
    public void start() {
        for (RabbitListenerEndpointRegistry registry : context.getBeanProvider(RabbitListenerEndpointRegistry.class)) {
            // Spring AMQP 4 moved the containers' interface to another package.
            for (Object container : registry.getListenerContainers()) {
                if (container instanceof SimpleMessageListenerContainer simple) RabbitBatchRejections.install(simple);
                if (container instanceof AbstractMessageListenerContainer any) {
                    RabbitProducerBatches.install(any);
                    RabbitDelivery.Tracker.install(any);
                }
            }
        }
        installed = true;
    }

    /** Stays running, so that a restart installs nothing twice. */
    @Override
    public void stop() {}

    @Override
    public boolean isRunning() {
        return installed;
    }

    @Override
    public int getPhase() {
        return Integer.MIN_VALUE;
    }
}

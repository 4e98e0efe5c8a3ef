package dedup.spring;

import java.util.Objects;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.context.ApplicationListener;
import org.springframework.context.SmartLifecycle;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.event.ConsumerStartingEvent;
import org.springframework.kafka.listener.AbstractMessageListenerContainer;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.ContainerProperties;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.ExceptionClassifier;
import org.springframework.kafka.transaction.KafkaAwareTransactionManager;

/** Installs {@link KafkaHoldHandler} in the {@code @KafkaListener} containers, and tracks each thread's container. */
final class KafkaContainers implements SmartLifecycle, ApplicationListener<ConsumerStartingEvent> {
    private static final ThreadLocal<AbstractMessageListenerContainer<?, ?>> CURRENT = new ThreadLocal<>();

    private final ObjectProvider<KafkaListenerEndpointRegistry> registries;
    private volatile boolean running;

    KafkaContainers(ObjectProvider<KafkaListenerEndpointRegistry> registries) {
        this.registries = registries;
    }

    /** The container of this consumer thread, or null if it is unknown. */
    static AbstractMessageListenerContainer<?, ?> current() {
        return CURRENT.get();
    }

    /** Whether this thread's container would redeliver its records after a {@link RetryLaterException}. */
    static boolean takesMessageBack() {
        AbstractMessageListenerContainer<?, ?> container = CURRENT.get();
        if (container == null) return false;
        return !container.isRunning()
                || container.getCommonErrorHandler() instanceof KafkaHoldHandler handler && !handler.isDelegating();
    }

    @Override
    public void onApplicationEvent(ConsumerStartingEvent event) {
        if (event.getSource() instanceof AbstractMessageListenerContainer<?, ?> container) CURRENT.set(container);
    }

    /** The event must be handled on the consumer thread, which publishes it. */
    @Override
    public boolean supportsAsyncExecution() {
        return false;
    }

    @Override
    public void start() {
        registries.stream()
                .flatMap(registry -> registry.getListenerContainers().stream())
                .forEach(container -> {
                    if (container instanceof AbstractMessageListenerContainer<?, ?> known) install(known);
                });
        running = true;
    }

    @Override
    public void stop() {
        running = false;
    }

    @Override
    public boolean isRunning() {
        return running;
    }

    /** Starts before the containers. */
    @Override
    public int getPhase() {
        return Integer.MIN_VALUE;
    }

    private static void install(AbstractMessageListenerContainer<?, ?> container) {
        ContainerProperties properties = container.getContainerProperties();
        KafkaAwareTransactionManager<?, ?> manager = properties.getKafkaAwareTransactionManager();
        if (manager != null && !(manager instanceof ObservedKafkaTransactions<?, ?>)) {
            properties.setKafkaAwareTransactionManager(new ObservedKafkaTransactions<>(manager));
        }
        // A transactional container relies on exceptions reaching its AfterRollbackProcessor.
        if (container.getCommonErrorHandler() instanceof KafkaHoldHandler || isTransactional(container)) return;
        CommonErrorHandler handler =
                Objects.requireNonNullElseGet(container.getCommonErrorHandler(), DefaultErrorHandler::new);
        if (handler instanceof ExceptionClassifier classifier) {
            classifier.addNotRetryableExceptions(MessageRejectedException.class);
        }
        container.setCommonErrorHandler(new KafkaHoldHandler(handler));
    }

    private static boolean isTransactional(AbstractMessageListenerContainer<?, ?> container) {
        // The older property is deprecated for removal, so it is read by name.
        BeanWrapper properties = new BeanWrapperImpl(container.getContainerProperties());
        return container.getContainerProperties().getKafkaAwareTransactionManager() != null
                || properties.isReadableProperty("transactionManager")
                        && properties.getPropertyValue("transactionManager") != null;
    }
}

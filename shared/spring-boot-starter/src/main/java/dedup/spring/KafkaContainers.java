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

/** Makes the {@code @KafkaListener} containers redeliver held records, and tracks each thread's container. */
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

    /** Whether this thread's container should get the {@link RetryLaterException}, and redeliver its records. */
    static boolean takesMessageBack() {
        AbstractMessageListenerContainer<?, ?> container = CURRENT.get();
        if (container == null) return false;
        // Redelivery would release the claims of enclosing or earlier calls, and repeat their effects.
        return !container.isRunning()
                || container.getAfterRollbackProcessor() instanceof KafkaHoldProcessor<?, ?> && !ThreadClaims.anyOpen();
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

    private static <K, V> void install(AbstractMessageListenerContainer<K, V> container) {
        if (container.getAfterRollbackProcessor() instanceof KafkaHoldProcessor<?, ?>) return;
        ContainerProperties properties = container.getContainerProperties();
        KafkaAwareTransactionManager<?, ?> manager = properties.getKafkaAwareTransactionManager();
        if (manager != null) properties.setKafkaAwareTransactionManager(new ObservedKafkaTransactions<>(manager));

        skipRetriesOfRejections(container.getAfterRollbackProcessor());
        container.setAfterRollbackProcessor(new KafkaHoldProcessor<>(container.getAfterRollbackProcessor()));

        // These are Spring's defaults. A transactional container has no error handler, so that exceptions roll back.
        CommonErrorHandler handler = container.getCommonErrorHandler();
        if (handler == null && isTransactional(container)) return;
        handler = Objects.requireNonNullElseGet(handler, DefaultErrorHandler::new);
        skipRetriesOfRejections(handler);
        container.setCommonErrorHandler(new KafkaHoldHandler(handler));
    }

    private static void skipRetriesOfRejections(Object handler) {
        if (handler instanceof ExceptionClassifier classifier) {
            classifier.addNotRetryableExceptions(MessageRejectedException.class);
        }
    }

    private static boolean isTransactional(AbstractMessageListenerContainer<?, ?> container) {
        // The older property is deprecated for removal, so it is read by name.
        BeanWrapper properties = new BeanWrapperImpl(container.getContainerProperties());
        return container.getContainerProperties().getKafkaAwareTransactionManager() != null
                || properties.isReadableProperty("transactionManager")
                        && properties.getPropertyValue("transactionManager") != null;
    }
}

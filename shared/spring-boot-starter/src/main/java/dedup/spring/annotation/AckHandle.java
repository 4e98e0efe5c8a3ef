package dedup.spring.annotation;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * An object through which a listener acknowledges its message. All are used by reflection, because their libraries are
 * optional.
 */
record AckHandle(Object target, Class<?> type) {
    private static final String KAFKA = "org.springframework.kafka.support.Acknowledgment";
    private static final String CHANNEL = "com.rabbitmq.client.Channel";

    /** Each interface, and its method that acknowledges. */
    private static final Map<String, String> TYPES = Map.of(
            KAFKA,
            "acknowledge",
            CHANNEL,
            "basicAck",
            "org.springframework.kafka.support.ShareAcknowledgment",
            "acknowledge",
            "org.springframework.amqp.core.AmqpAcknowledgment",
            "acknowledge",
            "com.rabbitmq.client.amqp.Consumer$Context",
            "accept");

    private static final Set<String> REFUSING_METHODS = Set.of("nack", "release", "reject", "requeue", "discard");

    private static final ClassValue<Optional<Class<?>>> INTERFACES = new ClassValue<>() {
        @Override
        protected Optional<Class<?>> computeValue(Class<?> type) {
            return ClassUtils.getAllInterfacesForClassAsSet(type).stream()
                    .flatMap(own -> Stream.concat(Stream.of(own), Arrays.stream(own.getInterfaces())))
                    .filter(candidate -> TYPES.containsKey(candidate.getName()))
                    .findFirst();
        }
    };

    static Optional<AckHandle> of(Object value) {
        if (value == null) return Optional.empty();
        return INTERFACES.get(value.getClass()).map(type -> new AckHandle(value, type));
    }

    /** Whether a parameter of this type is Kafka's {@code Acknowledgment} or RabbitMQ's {@code Channel}. */
    static boolean isParameterType(Class<?> type) {
        return type.getName().equals(KAFKA) || type.getName().equals(CHANNEL);
    }

    boolean isChannel() {
        return type.getName().equals(CHANNEL);
    }

    /** Whether the container stops polling until this is acknowledged. */
    boolean blocksConsumer() {
        return type.getName().equals(KAFKA) && (Boolean) call("isOutOfOrderCommit");
    }

    /** Whether this call hands the message back to the broker unprocessed. Not for a channel. */
    boolean refuses(Method method, Object[] arguments) {
        if (arguments.length == 1 && arguments[0] instanceof Enum<?> status) {
            return !status.name().equals("ACCEPT");
        }
        return REFUSING_METHODS.contains(method.getName());
    }

    boolean acknowledges(Method method) {
        return method.getName().equals(TYPES.get(type.getName()));
    }

    /** Not for a channel. */
    void acknowledge() {
        call(TYPES.get(type.getName()));
    }

    Object invoke(Method method, Object[] arguments) throws Throwable {
        try {
            return method.invoke(target, arguments);
        } catch (InvocationTargetException failed) {
            throw failed.getCause();
        }
    }

    private Object call(String name) {
        Method method = Arrays.stream(type.getMethods())
                .filter(each -> each.getName().equals(name) && each.getParameterCount() == 0)
                .findFirst()
                .orElseThrow();
        return ReflectionUtils.invokeMethod(method, target);
    }
}

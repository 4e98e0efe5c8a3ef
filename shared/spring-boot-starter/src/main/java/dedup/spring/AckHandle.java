package dedup.spring;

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
 *
 * @param deliveryTag null unless the target is a RabbitMQ channel
 */
record AckHandle(Object target, Class<?> type, Long deliveryTag) {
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

    private static final Set<String> REFUSING_METHODS =
            Set.of("nack", "release", "reject", "requeue", "discard", "basicNack", "basicReject", "basicRecover");

    private static final ClassValue<Optional<Class<?>>> INTERFACES = new ClassValue<>() {
        @Override
        protected Optional<Class<?>> computeValue(Class<?> type) {
            return ClassUtils.getAllInterfacesForClassAsSet(type).stream()
                    .flatMap(own -> Stream.concat(Stream.of(own), Arrays.stream(own.getInterfaces())))
                    .filter(candidate -> TYPES.containsKey(candidate.getName()))
                    .findFirst();
        }
    };

    static Optional<AckHandle> of(Object value, Long deliveryTag) {
        if (value == null) return Optional.empty();
        return INTERFACES.get(value.getClass()).map(type -> new AckHandle(value, type, deliveryTag));
    }

    boolean isChannel() {
        return type.getName().equals(CHANNEL);
    }

    /** Whether the container stops polling until this is acknowledged. */
    boolean blocksConsumer() {
        return type.getName().equals(KAFKA) && (Boolean) call("isOutOfOrderCommit");
    }

    /** Whether this call hands the message back to the broker unprocessed. */
    boolean refuses(Method method, Object[] arguments) {
        if (arguments.length == 1 && arguments[0] instanceof Enum<?> status) {
            return !status.name().equals("ACCEPT");
        }
        boolean otherMessage = deliveryTag != null
                && arguments.length > 0
                && arguments[0] instanceof Long tag
                && (tag < deliveryTag && tag != 0 || tag > deliveryTag && !isMultiple(arguments));
        return REFUSING_METHODS.contains(method.getName()) && !otherMessage;
    }

    boolean acknowledges(Method method) {
        return method.getName().equals(TYPES.get(type.getName()));
    }

    void acknowledge() {
        if (!isChannel()) call(TYPES.get(type.getName()));
        else if (deliveryTag != null) call("basicAck", deliveryTag, false);
    }

    /** Only for a channel. */
    void rejectWithoutRequeue() {
        call("basicReject", deliveryTag, false);
    }

    Object invoke(Method method, Object[] arguments) throws Throwable {
        try {
            return method.invoke(target, arguments);
        } catch (InvocationTargetException failed) {
            throw failed.getCause();
        }
    }

    private static boolean isMultiple(Object[] arguments) {
        return arguments.length == 3 && Boolean.TRUE.equals(arguments[1]);
    }

    private Object call(String name, Object... arguments) {
        Method method = Arrays.stream(type.getMethods())
                .filter(each -> each.getName().equals(name) && each.getParameterCount() == arguments.length)
                .findFirst()
                .orElseThrow();
        return ReflectionUtils.invokeMethod(method, target, arguments);
    }
}

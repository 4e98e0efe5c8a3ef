package dedup.spring;

import java.lang.reflect.Method;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;
import java.util.stream.Stream;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.BeanWrapperImpl;
import org.springframework.messaging.MessageHeaders;
import org.springframework.messaging.support.GenericMessage;
import org.springframework.util.ClassUtils;

/** Finds and replaces the {@link AckHandle} in an argument: the argument itself, a header or a message property. */
final class AckHandles {
    private static final List<String> HEADERS = List.of("kafka_acknowledgment", "amqp_channel");
    private static final String AMQP_PROPERTY = "messageProperties.amqpAcknowledgment";
    private static final boolean HAS_MESSAGING =
            ClassUtils.isPresent("org.springframework.messaging.Message", AckHandles.class.getClassLoader());

    private AckHandles() {}

    static Optional<AckHandle> find(Object argument) {
        if (!HAS_MESSAGING || argument == null) return Optional.empty();
        Map<?, ?> headers = Messaging.headers(argument);
        if (headers != null) return inHeaders(headers).findFirst();
        BeanWrapper message = amqpMessage(argument);
        return AckHandle.of(message == null ? argument : message.getPropertyValue(AMQP_PROPERTY), null);
    }

    /** Returns the argument with another object in place of its handle. */
    static Object replace(Object argument, Function<AckHandle, Object> replacement) {
        AckHandle handle = find(argument).orElse(null);
        if (handle == null) return argument;
        if (handle.target() == argument) return replacement.apply(handle);
        BeanWrapper message = amqpMessage(argument);
        if (message == null) return Messaging.replace(argument, handle.target(), replacement.apply(handle));
        message.setPropertyValue(AMQP_PROPERTY, replacement.apply(handle));
        return argument;
    }

    /** Whether each replaced argument still fits its parameter. An application's own message class does not. */
    static boolean fit(Method method, Object[] arguments) {
        Class<?>[] types = method.getParameterTypes();
        for (int position = 0; position < types.length; position++) {
            if (!ClassUtils.isAssignableValue(types[position], arguments[position])) return false;
        }
        return true;
    }

    private static Stream<AckHandle> inHeaders(Map<?, ?> headers) {
        Long deliveryTag = headers.get("amqp_deliveryTag") instanceof Long tag ? tag : null;
        return HEADERS.stream().flatMap(name -> AckHandle.of(headers.get(name), deliveryTag).stream());
    }

    /** Only Spring AMQP 4 has the property. */
    private static BeanWrapper amqpMessage(Object argument) {
        if (!argument.getClass().getName().equals("org.springframework.amqp.core.Message")) return null;
        BeanWrapper message = new BeanWrapperImpl(argument);
        return message.isReadableProperty(AMQP_PROPERTY) ? message : null;
    }

    /** A class of its own, because spring-messaging is optional. */
    private static final class Messaging {
        static Map<?, ?> headers(Object argument) {
            if (argument instanceof org.springframework.messaging.Message<?> message) return message.getHeaders();
            // Other maps may throw if a key has an unexpected type.
            return argument instanceof MessageHeaders || argument instanceof HashMap<?, ?>
                    ? (Map<?, ?>) argument
                    : null;
        }

        static Object replace(Object argument, Object handle, Object replacement) {
            Map<String, Object> copy = new HashMap<>();
            headers(argument).forEach((name, value) -> copy.put((String) name, value == handle ? replacement : value));
            if (argument instanceof HashMap<?, ?>) return copy;
            MessageHeaders headers = new SameHeaders(copy, (MessageHeaders) headers(argument));
            return argument instanceof org.springframework.messaging.Message<?> message
                    ? new GenericMessage<>(message.getPayload(), headers)
                    : headers;
        }
    }

    /** Keeps the id and the timestamp, or their absence. */
    private static final class SameHeaders extends MessageHeaders {
        private static final long serialVersionUID = 1;

        SameHeaders(Map<String, Object> headers, MessageHeaders original) {
            super(
                    headers,
                    original.getId() == null ? ID_VALUE_NONE : original.getId(),
                    original.getTimestamp() == null ? -1L : original.getTimestamp());
        }
    }
}

package dedup.spring.annotation;

import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dedup.client.StoredResult;
import dedup.spring.rabbit.AmqpMessages;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Predicate;
import java.util.regex.Pattern;
import org.springframework.messaging.support.GenericMessage;
import org.springframework.util.ClassUtils;

/** Stores a listener's reply together with its classes, if the declared type is not enough to restore it. */
final class ReplyCodec {
    static final String MEDIA_TYPE = "application/vnd.dedup.reply+json";

    private static final ObjectMapper JSON = Mappers.RESULTS;
    private static final Predicate<Object> IS_MESSAGE = instanceOf("org.springframework.messaging.Message");
    private static final Predicate<Object> IS_AMQP_MESSAGE = instanceOf("org.springframework.amqp.core.Message");
    private static final Pattern VALUE_TYPES = Pattern.compile("\\[B|java\\.lang\\.(String|Boolean|Byte|Short|Integer"
            + "|Long|Float|Double)|java\\.math\\.\\w+|java\\.time\\.\\w+|java\\.util\\.(UUID|Date)"
            + "|(com\\.fasterxml|tools)\\.jackson\\.databind\\.node\\.\\w+");

    private final Class<?> beanType;
    private final JavaType declared;
    /** A stored name loads only these classes, value types and the application's own classes. */
    private final Map<String, Class<?>> trusted = new ConcurrentHashMap<>();

    ReplyCodec(Class<?> beanType, JavaType declared) {
        this.beanType = beanType;
        this.declared = declared;
        trust(declared);
    }

    boolean needsTypes(Object value) {
        if (value == null) return false;
        Object element = value instanceof Collection<?> items && !items.isEmpty()
                ? items.iterator().next()
                : value;
        JavaType type = element == value ? declared : declared.containedTypeOrUnknown(0);
        return IS_MESSAGE.test(element)
                || IS_AMQP_MESSAGE.test(element)
                || element != null
                        && !type.isContainerType()
                        && !type.isPrimitive()
                        && !type.hasRawClass(element.getClass());
    }

    StoredResult encode(Object value) throws IOException {
        return new StoredResult(JSON.writeValueAsBytes(write(value)), MEDIA_TYPE);
    }

    Object decode(StoredResult stored) throws IOException {
        Object value = read(JSON.readTree(stored.body()));
        if (!declared.getRawClass().isInstance(value)) throw new IOException("the reply has another type");
        return value;
    }

    private ObjectNode write(Object value) throws IOException {
        ObjectNode node = JSON.createObjectNode();
        if (value == null) return node;
        if (IS_MESSAGE.test(value)) return node.set("message", write(Messages.parts(value)));
        if (IS_AMQP_MESSAGE.test(value)) return node.set("amqp", write(AmqpMessages.parts(value)));
        if (value instanceof Collection<?> items) {
            List<JsonNode> written = new ArrayList<>();
            for (Object item : items) written.add(write(item));
            node.putArray(value instanceof Set<?> ? "set" : "list").addAll(written);
        } else if (value instanceof Map<?, ?> map) {
            ObjectNode entries = node.putObject("map");
            for (Map.Entry<?, ?> entry : map.entrySet()) entries.set((String) entry.getKey(), write(entry.getValue()));
        } else {
            trusted.put(value.getClass().getName(), value.getClass());
            node.put("class", value.getClass().getName()).put("json", JSON.writeValueAsString(value));
        }
        return node;
    }

    private Object read(JsonNode node) throws IOException {
        if (node.has("message")) return Messages.of((Map<?, ?>) read(node.get("message")));
        if (node.has("amqp")) return AmqpMessages.of((Map<?, ?>) read(node.get("amqp")));
        if (node.has("class")) {
            return JSON.readValue(
                    node.get("json").asText(), load(node.get("class").asText()));
        }
        if (node.has("map")) {
            Map<String, Object> map = new LinkedHashMap<>();
            for (Map.Entry<String, JsonNode> entry : node.get("map").properties()) {
                map.put(entry.getKey(), read(entry.getValue()));
            }
            return map;
        }
        if (node.isEmpty()) return null;
        Collection<Object> items = node.has("set") ? new LinkedHashSet<>() : new ArrayList<>();
        for (JsonNode item : node.elements().next()) items.add(read(item));
        return items;
    }

    private Class<?> load(String name) throws IOException {
        if (trusted.containsKey(name)) return trusted.get(name);
        String organization = beanType.getPackageName().replaceFirst("^([^.]+\\.[^.]+)\\..*", "$1") + ".";
        if (!name.startsWith(organization) && !VALUE_TYPES.matcher(name).matches()) {
            throw new IOException("the reply's class is not one of the application's");
        }
        return ClassUtils.resolveClassName(name, beanType.getClassLoader());
    }

    private void trust(JavaType type) {
        if (trusted.put(type.getRawClass().getName(), type.getRawClass()) == null) {
            type.getBindings().getTypeParameters().forEach(this::trust);
        }
    }

    /** By name, because both libraries are optional. */
    private static Predicate<Object> instanceOf(String type) {
        ClassLoader loader = ReplyCodec.class.getClassLoader();
        return ClassUtils.isPresent(type, loader)
                ? ClassUtils.resolveClassName(type, loader)::isInstance
                : value -> false;
    }

    private static final class Messages {
        /** Each message gets its own id and time, and the others describe the delivery that is being answered. */
        private static final Pattern NOT_STORED = Pattern.compile(
                "id|timestamp|kafka_(acknowledgment|consumer|correlationId|reply\\w+)|amqp_(channel|deliveryTag)");

        static Map<String, Object> parts(Object value) {
            org.springframework.messaging.Message<?> message = (org.springframework.messaging.Message<?>) value;
            Map<String, Object> headers = new HashMap<>(message.getHeaders());
            headers.keySet().removeIf(NOT_STORED.asMatchPredicate());
            // Spring passes a media type as an object or as text.
            headers.computeIfPresent("contentType", (name, type) -> type instanceof byte[] ? type : type.toString());
            return Map.of("payload", message.getPayload(), "headers", headers);
        }

        @SuppressWarnings("unchecked")
        static Object of(Map<?, ?> parts) {
            return new GenericMessage<>(parts.get("payload"), (Map<String, Object>) parts.get("headers"));
        }
    }
}

package dedup.spring.rabbit;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.core.MessageProperties;
import org.springframework.beans.BeanWrapper;
import org.springframework.beans.BeanWrapperImpl;

/** Converts a Spring AMQP reply to and from the parts that are stored for duplicates. */
public final class AmqpMessages {
    /** The container sets the correlation id from the request. */
    private static final List<String> PROPERTIES = List.of(
            "contentType", "contentEncoding", "type", "messageId", "appId", "priority", "expiration", "replyTo");

    private AmqpMessages() {}

    public static Map<String, Object> parts(Object value) {
        Message message = (Message) value;
        BeanWrapper properties = new BeanWrapperImpl(message.getMessageProperties());
        Map<String, Object> parts = new HashMap<>();
        PROPERTIES.forEach(name -> parts.put(name, properties.getPropertyValue(name)));
        parts.put("headers", message.getMessageProperties().getHeaders());
        parts.put("body", message.getBody());
        return parts;
    }

    public static Object of(Map<?, ?> parts) {
        MessageProperties properties = new MessageProperties();
        BeanWrapper wrapper = new BeanWrapperImpl(properties);
        PROPERTIES.forEach(name -> wrapper.setPropertyValue(name, parts.get(name)));
        ((Map<?, ?>) parts.get("headers")).forEach((name, header) -> properties.setHeader((String) name, header));
        return new Message((byte[]) parts.get("body"), properties);
    }
}

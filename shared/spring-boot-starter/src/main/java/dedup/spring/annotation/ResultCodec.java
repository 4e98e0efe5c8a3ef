package dedup.spring.annotation;

import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.ObjectMapper;
import dedup.client.StoredResult;
import dedup.spring.MessageRejectedException;
import java.io.IOException;
import java.lang.reflect.Array;
import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.core.GenericTypeResolver;

/** Stores a method's return value, and restores it for duplicates. */
final class ResultCodec {
    private static final Log LOG = LogFactory.getLog("dedup.spring.ResultCodec");
    private static final String TEXT = "text/plain; charset=utf-8";
    private static final String BYTES = "application/octet-stream";

    private static final ObjectMapper JSON = Mappers.RESULTS;

    private final JavaType type;
    private final boolean future;
    private final AtomicBoolean warned = new AtomicBoolean();
    /** Null unless the method is a listener, whose return value is a reply. */
    private final ReplyCodec replies;

    ResultCodec(Method method, Class<?> beanType, boolean listener) {
        JavaType declared =
                JSON.constructType(GenericTypeResolver.resolveType(method.getGenericReturnType(), beanType));
        future = Signature.isFuture(declared.getRawClass());
        type = future ? declared.containedTypeOrUnknown(0) : declared;
        replies = listener ? new ReplyCodec(beanType, type) : null;
    }

    boolean returnsFuture() {
        return future;
    }

    boolean returnsPrimitive() {
        return storesResult() && type.isPrimitive();
    }

    /** The value to return to a container when there is no result. */
    Object nothing() {
        if (returnsPrimitive()) return Array.get(Array.newInstance(type.getRawClass(), 1), 0);
        return future ? CompletableFuture.completedFuture(null) : null;
    }

    boolean storesResult() {
        return !type.hasRawClass(void.class) && !type.hasRawClass(Void.class);
    }

    /** Returns null if nothing is stored. Never throws, because the method has already had its effect. */
    StoredResult encode(Object returned) {
        if (!storesResult()) return null;
        try {
            Object value = Results.content(returned);
            if (value instanceof String text) return new StoredResult(text.getBytes(StandardCharsets.UTF_8), TEXT);
            if (value instanceof byte[] bytes) return new StoredResult(bytes, BYTES);
            if (replies != null && replies.needsTypes(value)) return replies.encode(value);
            // The declared type carries the type ids of polymorphic list elements.
            byte[] json = type.isContainerType() || type.isReferenceType()
                    ? JSON.writerFor(type).writeValueAsBytes(value)
                    : JSON.writeValueAsBytes(value);
            return new StoredResult(json, "application/json");
        } catch (Exception | Error error) {
            // Jackson's message can quote the value.
            if (!warned.getAndSet(true)) {
                LOG.warn("Cannot serialize a result of type " + type.toCanonical() + " ("
                        + error.getClass().getName() + "), so duplicates will not get it");
            }
            return null;
        }
    }

    /** @param stored null if no result is stored */
    Object decode(StoredResult stored) {
        Object value = storesResult() ? read(stored) : null;
        return future ? CompletableFuture.completedFuture(value) : value;
    }

    private Object read(StoredResult stored) {
        if (stored == null) throw unavailable("was too large, could not be serialized or has expired");
        if (TEXT.equals(stored.mediaType()) && type.isTypeOrSuperTypeOf(String.class)) return stored.text();
        if (BYTES.equals(stored.mediaType()) && type.isTypeOrSuperTypeOf(byte[].class)) return stored.body();
        try {
            if (!ReplyCodec.MEDIA_TYPE.equals(stored.mediaType())) return JSON.readValue(stored.body(), type);
            if (replies == null) throw new IOException("only a listener can send a stored reply");
            return replies.decode(stored);
        } catch (IOException | RuntimeException | LinkageError unreadable) {
            // Jackson's message can quote the stored value.
            throw unavailable("cannot be read as " + type.toCanonical() + " ("
                    + unreadable.getClass().getSimpleName() + ")");
        }
    }

    private static MessageRejectedException unavailable(String why) {
        return new MessageRejectedException(
                MessageRejectedException.Reason.RESULT_UNAVAILABLE,
                "the key was already processed, but its return value " + why,
                null,
                null);
    }
}

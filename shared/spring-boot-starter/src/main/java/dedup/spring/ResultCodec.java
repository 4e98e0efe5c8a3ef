package dedup.spring;

import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.MapperFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.json.JsonMapper;
import dedup.client.StoredResult;
import java.io.IOException;
import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.HexFormat;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.core.GenericTypeResolver;

/** Stores a method's return value, and restores it for duplicates. */
final class ResultCodec {
    private static final Log LOG = LogFactory.getLog(ResultCodec.class);
    private static final String TEXT = "text/plain; charset=utf-8";
    private static final String BYTES = "application/octet-stream";

    /** Not the application's mapper: a change to its settings must not affect results that are already stored. */
    private static final ObjectMapper JSON = JsonMapper.builder()
            .findAndAddModules()
            .enable(MapperFeature.SORT_PROPERTIES_ALPHABETICALLY)
            .enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS)
            .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
            .disable(DeserializationFeature.ADJUST_DATES_TO_CONTEXT_TIME_ZONE)
            .disable(SerializationFeature.WRITE_DATES_AS_TIMESTAMPS)
            .enable(SerializationFeature.WRITE_DATES_WITH_ZONE_ID)
            .build();

    private final JavaType type;
    private final boolean future;

    ResultCodec(Method method, Class<?> beanType) {
        JavaType declared =
                JSON.constructType(GenericTypeResolver.resolveType(method.getGenericReturnType(), beanType));
        future = Signature.isFuture(declared.getRawClass());
        type = future ? declared.containedTypeOrUnknown(0) : declared;
    }

    /** @throws IllegalArgumentException if the value cannot be serialized */
    static String digest(Object value) {
        try {
            byte[] json = JSON.writer()
                    .with(SerializationFeature.ORDER_MAP_ENTRIES_BY_KEYS)
                    .writeValueAsBytes(value);
            return "sha256:"
                    + HexFormat.of()
                            .formatHex(MessageDigest.getInstance("SHA-256").digest(json));
        } catch (IOException | NoSuchAlgorithmException error) {
            throw new IllegalArgumentException(error);
        }
    }

    boolean storesResult() {
        return !type.hasRawClass(void.class) && !type.hasRawClass(Void.class);
    }

    /** Returns null if nothing is stored. Never throws, because the method has already had its effect. */
    StoredResult encode(Object returned) {
        if (!storesResult()) return null;
        try {
            Object value = content(returned);
            if (value instanceof String text) return new StoredResult(text.getBytes(StandardCharsets.UTF_8), TEXT);
            if (value instanceof byte[] bytes) return new StoredResult(bytes, BYTES);
            // The declared type carries the type ids of polymorphic list elements.
            byte[] json = type.isContainerType() || type.isReferenceType()
                    ? JSON.writerFor(type).writeValueAsBytes(value)
                    : JSON.writeValueAsBytes(value);
            return new StoredResult(json, "application/json");
        } catch (IOException | RuntimeException | StackOverflowError error) {
            LOG.warn("Cannot serialize a result of type " + type.toCanonical() + "; duplicates will fail", error);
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
            return JSON.readValue(stored.body(), type);
        } catch (IOException unreadable) {
            // Jackson's message can quote the stored value.
            throw unavailable("cannot be read as " + type.toCanonical() + " ("
                    + unreadable.getClass().getSimpleName() + ")");
        }
    }

    /** Any future has finished by now. */
    private static Object content(Object value) {
        if (value instanceof CompletionStage<?> stage) {
            return content(stage.toCompletableFuture().join());
        }
        if (!(value instanceof Future<?> pending)) return value;
        try {
            return content(pending.get());
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
            throw new IllegalStateException(interrupt);
        } catch (ExecutionException failed) {
            throw new IllegalStateException(failed);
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

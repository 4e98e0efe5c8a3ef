package dedup.spring.annotation;

import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.ObjectMapper;
import dedup.client.StoredResult;
import dedup.spring.MessageRejectedException;
import dedup.spring.lifecycle.UnsafeSetupException;
import dedup.spring.verdict.Verdict;
import java.io.IOException;
import java.lang.reflect.Array;
import java.lang.reflect.Method;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalDouble;
import java.util.OptionalInt;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.core.GenericTypeResolver;
import org.springframework.util.Assert;
import org.springframework.util.ClassUtils;

/** Stores a method's return value if it can be restored exactly, and restores it for duplicates. */
final class ResultCodec {
    private static final Log LOG = LogFactory.getLog("dedup.spring.ResultCodec");
    private static final String TEXT = "text/plain; charset=utf-8";
    private static final String BYTES = "application/octet-stream";

    private static final ObjectMapper JSON = Mappers.RESULTS;

    private static final String FIX = "If duplicates do not need the value, set storeResult = false in @Idempotent";

    private static final Map<Class<?>, Object> EMPTY_OPTIONALS = Map.of(
            Optional.class, Optional.empty(),
            OptionalInt.class, OptionalInt.empty(),
            OptionalLong.class, OptionalLong.empty(),
            OptionalDouble.class, OptionalDouble.empty());

    private final String methodName;
    private final JavaType type;
    private final boolean storeResult;
    private final boolean future;
    private final AtomicBoolean warned = new AtomicBoolean();
    /** Whether the return value is a listener's reply. */
    private final boolean listener;

    ResultCodec(Method method, Class<?> beanType, boolean listener, boolean storeResult) {
        methodName = ClassUtils.getQualifiedMethodName(method, beanType);
        this.storeResult = storeResult;
        JavaType declared =
                JSON.constructType(GenericTypeResolver.resolveType(method.getGenericReturnType(), beanType));
        future = Signature.isFuture(declared.getRawClass());
        type = future ? declared.containedTypeOrUnknown(0) : declared;
        this.listener = listener;
        Assert.isTrue(
                storeResult || !listener || !returnsPrimitive(),
                "with storeResult = false, a listener would reply to a duplicate with zero or false;"
                        + " return void or a wrapper type");
        if (storesResult()) requireReplayableType();
    }

    private void requireReplayableType() {
        // A reply that is missing, unlike any other result, causes no error.
        Optional<String> loss = listener && type.isJavaLangObject()
                ? Optional.of("a reply of the type Object can be anything")
                : ResultTypes.findLoss(type);
        if (loss.isEmpty()) return;
        throw new UnsafeSetupException(
                methodName,
                "returns a value that a duplicate could not get exactly: " + loss.get(),
                "Return a record or an id instead, or mark a field that does not matter as transient. " + FIX + ".");
    }

    boolean returnsFuture() {
        return future;
    }

    boolean returnsPrimitive() {
        return type.isPrimitive() && !type.hasRawClass(void.class);
    }

    /** The value to return to a container when there is no result. */
    Object nothing() {
        if (returnsPrimitive()) return Array.get(Array.newInstance(type.getRawClass(), 1), 0);
        return future ? CompletableFuture.completedFuture(null) : null;
    }

    boolean storesResult() {
        return storeResult && !isVoid();
    }

    /** Returns null if nothing is stored. Never throws, because the method has already had its effect. */
    StoredResult encode(Object returned) {
        if (!storesResult()) return null;
        try {
            Object value = Results.content(returned);
            if (value instanceof String text) return new StoredResult(text.getBytes(StandardCharsets.UTF_8), TEXT);
            if (value instanceof byte[] bytes) return new StoredResult(bytes, BYTES);
            StoredResult json = StoredJson.store(value, type);
            if (json != null) return json;
            logNotStored("its copy differs");
        } catch (Exception | Error error) {
            // Jackson's message can quote the value.
            logNotStored(error.getClass().getName());
        }
        return null;
    }

    private void logNotStored(String cause) {
        if (warned.getAndSet(true)) return;
        LOG.error(methodName + " returned a " + type.toCanonical() + " that cannot be restored exactly (" + cause
                + "), so its duplicates are rejected. Declare the type of each value in it. " + FIX);
    }

    Object decode(Verdict.Skip duplicate) {
        Object value = storesResult() ? read(duplicate) : emptyValue();
        return future ? CompletableFuture.completedFuture(value) : value;
    }

    /** Returns what the method would have returned for the result of a verification, which may be null. */
    Object ofVerified(Object result) {
        Object value = result == null || isVoid() ? emptyValue() : result;
        return future ? CompletableFuture.completedFuture(value) : value;
    }

    private boolean isVoid() {
        return type.hasRawClass(void.class) || type.hasRawClass(Void.class);
    }

    private Object emptyValue() {
        if (returnsPrimitive()) return nothing();
        // Only null keeps a container from sending a reply.
        return listener ? null : EMPTY_OPTIONALS.get(type.getRawClass());
    }

    private Object read(Verdict.Skip duplicate) {
        StoredResult stored = duplicate.result();
        if (stored == null) {
            throw unavailable(
                    duplicate.resultDropped()
                            ? "has expired or was too large for the service to store"
                            : "was never stored: an operator resolved the key without one, or the first call did not or could not store it");
        }
        if (TEXT.equals(stored.mediaType()) && type.isTypeOrSuperTypeOf(String.class)) return stored.text();
        if (BYTES.equals(stored.mediaType()) && type.isTypeOrSuperTypeOf(byte[].class)) return stored.body();
        try {
            return StoredJson.read(stored, type);
        } catch (IOException | RuntimeException | LinkageError unreadable) {
            // Jackson's message can quote the stored value.
            throw unavailable("cannot be read as " + type.toCanonical() + " ("
                    + unreadable.getClass().getSimpleName() + ")");
        }
    }

    private static MessageRejectedException unavailable(String why) {
        return new MessageRejectedException(
                MessageRejectedException.Reason.RESULT_UNAVAILABLE,
                "the key was already processed, but its return value " + why + ". " + FIX,
                null,
                null);
    }
}

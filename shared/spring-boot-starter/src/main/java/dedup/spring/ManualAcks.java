package dedup.spring;

import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import org.springframework.util.ReflectionUtils;

/**
 * Follows the manual acknowledgments of one call. A method that hands its message back has not processed it, and a
 * skipped method cannot acknowledge. In a batch, the method sees only some messages, so its calls are passed on last.
 */
final class ManualAcks {
    private final IdempotentMethod method;
    /** Null if the arguments have none. */
    private final AckHandle handle;

    private Batch.Entry refused;
    private Runnable deferred;
    private boolean handedBack;
    private boolean finished;

    ManualAcks(IdempotentMethod method, Object[] arguments) {
        this.method = method;
        handle = Arrays.stream(arguments)
                .map(argument -> method.signature.isBatch() && argument instanceof List<?> list && !list.isEmpty()
                        ? list.get(0)
                        : argument)
                .flatMap(argument -> AckHandles.find(argument).stream())
                .findFirst()
                .orElse(null);
    }

    /** Returns arguments through which the method's acknowledgments of these messages come here. */
    Object[] watch(Method invoked, Object[] arguments, List<Batch.Entry> messages) {
        if (handle == null) return arguments;
        Object[] watched = Arrays.stream(arguments)
                .map(argument -> method.signature.isBatch() && argument instanceof List<?> list
                        ? new ArrayList<>(
                                list.stream().map(each -> watch(each, messages)).toList())
                        : watch(argument, messages))
                .toArray();
        return AckHandles.fit(invoked, watched) ? watched : arguments;
    }

    /** The first message that the method handed back since this was last called. */
    synchronized Optional<Batch.Entry> takeRefused() {
        Optional<Batch.Entry> entry = Optional.ofNullable(refused);
        refused = null;
        return entry;
    }

    /** @param skipped whether the method never ran */
    void finish(boolean skipped) {
        Runnable last;
        synchronized (this) {
            finished = true;
            last = deferred;
        }
        if (last != null) last.run();
        else if (skipped && isTheMethodsTask()) handle.acknowledge();
    }

    /** Returns false if the rejection must be thrown. With manual acknowledgment, RabbitMQ's container ignores it. */
    boolean reject() {
        if (handle == null || !handle.isChannel() || handle.deliveryTag() == null || !isTheMethodsTask()) return false;
        handle.rejectWithoutRequeue();
        return true;
    }

    /** Otherwise the caller acknowledges, or the container does when a returned future completes. */
    private boolean isTheMethodsTask() {
        return handle != null
                && !method.codec.returnsFuture()
                && (method.acknowledges || handle.blocksConsumer() || new CallStack().isListener());
    }

    private Object watch(Object argument, List<Batch.Entry> messages) {
        return AckHandles.replace(
                argument,
                found -> Proxy.newProxyInstance(
                        found.type().getClassLoader(), new Class<?>[] {found.type()}, (proxy, called, given) -> {
                            Object[] arguments = given == null ? new Object[0] : given;
                            return defers(found, called, arguments, messages) ? null : found.invoke(called, arguments);
                        }));
    }

    /** Notes the call, and translates a position in the method's list into one in the caller's. */
    private synchronized boolean defers(
            AckHandle found, Method called, Object[] arguments, List<Batch.Entry> messages) {
        boolean refuses = found.refuses(called, arguments);
        if (!refuses && !found.acknowledges(called)) return false;
        method.acknowledges = true;
        boolean batch = method.signature.isBatch();
        boolean positional = batch && arguments.length > 0 && arguments[0] instanceof Integer;
        Batch.Entry entry = messages.get(positional ? (Integer) arguments[0] : 0);
        if (positional) arguments[0] = entry.index();
        if (refuses) refused = entry;
        handedBack |= refuses;
        if (!batch || finished || positional && !refuses) return false;
        if (refuses || !handedBack) deferred = () -> ReflectionUtils.invokeMethod(called, found.target(), arguments);
        return true;
    }
}

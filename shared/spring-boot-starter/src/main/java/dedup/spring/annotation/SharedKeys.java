package dedup.spring.annotation;

import dedup.spring.Idempotent;
import dedup.spring.annotation.ListenerAnnotations.Listener;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import java.util.stream.Collectors;
import org.apache.commons.logging.LogFactory;

/** Warns about listeners that skip each other's messages. They may mean to, so the application still starts. */
public final class SharedKeys {
    /** The methods of one scope see each other's keys. The group and region may be null. */
    record Scope(String topic, String group, String region) {}

    private SharedKeys() {}

    public static void warn(Collection<IdempotentMethod> methods) {
        methods.stream()
                .collect(Collectors.groupingBy(method -> new Scope(
                        method.scope.topic(),
                        Objects.requireNonNullElse(method.scope.group(), "default"),
                        method.scope.region())))
                .forEach(SharedKeys::warn);
    }

    private static void warn(Scope scope, List<IdempotentMethod> methods) {
        List<Listener> listeners = methods.stream()
                .flatMap(method -> method.annotations.listeners().stream())
                .distinct()
                .toList();
        boolean intended = methods.stream().allMatch(method -> method.namesGroup)
                && listeners.stream().map(Listener::consumer).distinct().count() == 1;
        if (listeners.size() < 2 || intended) return;
        String names = listeners.stream()
                .map(listener -> "    " + listener.name()
                        + (listener.consumer().isEmpty() ? "" : " (" + listener.consumer() + ")"))
                .sorted()
                .collect(Collectors.joining("\n"));
        LogFactory.getLog(Idempotent.class).warn("""

                ***************************
                LISTENERS SHARE THEIR KEYS
                ***************************
                These listeners use the dedup topic '%s' and the group '%s':
                %s
                Only one of them will process each key, and the others will skip it as a duplicate.
                If each must process it, set a different group in each @Idempotent. A new group starts without keys.
                """.formatted(scope.topic(), scope.group(), names));
    }
}

package dedup.spring.topic;

import dedup.spring.Idempotent;
import dedup.spring.lifecycle.UnsafeSetupException;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Stream;
import org.apache.commons.logging.LogFactory;
import org.springframework.boot.context.properties.bind.BindException;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.core.convert.ConverterNotFoundException;
import org.springframework.core.env.Environment;
import org.springframework.util.Assert;

/**
 * Reads the properties {@code dedup.topics.NAME.SETTING} as policies for the REST API. They are bound as flat text,
 * because names can contain dots, and because applications may have placeholders of their own under this prefix.
 */
final class TopicDeclarations {
    private static final String PREFIX = "dedup.topics";
    private static final List<String> DURATIONS =
            List.of("window", "lease", "lease-max", "keep-results", "token-lifetime");
    private static final List<String> OTHERS = List.of(
            "max-attempts", "on-failure", "keep-key", "keys", "mode", "consistency", "default-region", "pinned-region");

    private TopicDeclarations() {}

    /** Returns each topic's policy. A name is declared by its {@code window}, which every policy needs. */
    static Map<String, Map<String, Object>> read(Environment environment) {
        Map<String, String> properties = bind(environment);
        Map<String, Map<String, Object>> policies = new TreeMap<>();
        properties.forEach((name, value) -> {
            int dot = name.lastIndexOf('.');
            String topic = dot < 0 ? name : name.substring(0, dot);
            if (!properties.containsKey(topic + ".window")) {
                if (isSpellingOf("on-failure", name.substring(dot + 1))) {
                    throw new UnsafeSetupException(
                            PREFIX + "." + name,
                            "has no effect without a window, so failed work could run again",
                            "Also set " + PREFIX + "." + topic + ".window, for example to 7d.");
                }
                LogFactory.getLog(Idempotent.class)
                        .warn("%1$s.%2$s declares no topic without %1$s.%3$s.window".formatted(PREFIX, name, topic));
                return;
            }
            try {
                Assert.isTrue(
                        topic.matches("(?!\\.{1,2}$)[\\w.-]{1,249}"), "'" + topic + "' is not a valid topic name");
                add(policies.computeIfAbsent(topic, unused -> new TreeMap<>()), name.substring(dot + 1), value.strip());
            } catch (IllegalArgumentException invalid) {
                throw new IllegalStateException(
                        "Invalid " + PREFIX + "." + name + ": " + invalid.getMessage(), invalid);
            }
        });
        return policies;
    }

    private static Map<String, String> bind(Environment environment) {
        try {
            return Binder.get(environment)
                    .bind(PREFIX, Bindable.mapOf(String.class, String.class))
                    .orElse(Map.of());
        } catch (BindException error) {
            // The prefix itself has a value.
            if (error.getCause() instanceof ConverterNotFoundException) return Map.of();
            throw error;
        }
    }

    private static boolean isSpellingOf(String setting, String spelling) {
        return setting.replace("-", "").equalsIgnoreCase(spelling.replaceAll("[-_]", ""));
    }

    private static void add(Map<String, Object> policy, String spelling, String value) {
        List<String> settings =
                Stream.concat(DURATIONS.stream(), OTHERS.stream()).toList();
        String setting = settings.stream()
                .filter(known -> isSpellingOf(known, spelling))
                .findFirst()
                .orElseThrow(() -> new IllegalArgumentException("unknown setting; use one of " + settings));
        String field = setting.replace('-', '_');
        if (DURATIONS.contains(setting)) {
            policy.put(
                    field + "_ms",
                    value.equals("forever")
                            ? value
                            : DurationStyle.detectAndParse(value).toMillis());
        } else {
            policy.put(field, setting.equals("max-attempts") ? Long.valueOf(value) : value);
        }
    }
}

package dedup.spring.actuate;

import dedup.spring.IdempotencyObserver;
import dedup.spring.Idempotent;
import dedup.spring.RetryLaterException.Reason;
import io.micrometer.core.instrument.Counter;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Timer;
import java.time.Duration;
import java.util.EnumMap;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import org.springframework.util.function.SingletonSupplier;

/** Counts keys and retries, and times checks. The prefix {@code dedup.client} separates them from the service's. */
final class DedupMetrics implements IdempotencyObserver {
    private record Counters(Map<Outcome, Counter> keys, Map<Reason, Counter> retries) {}

    private record TimerId(String topic, Idempotent.Mode mode) {}

    private final Supplier<MeterRegistry> registry;
    private final Map<String, Counters> counters = new ConcurrentHashMap<>();
    private final Map<TimerId, Timer> timers = new ConcurrentHashMap<>();

    DedupMetrics(Supplier<MeterRegistry> registry) {
        this.registry = SingletonSupplier.of(registry);
    }

    @Override
    public void onOutcome(String topic, Outcome outcome, int keys) {
        counters.computeIfAbsent(topic, this::register).keys().get(outcome).increment(keys);
    }

    @Override
    public void onRetry(String topic, Reason reason) {
        counters.computeIfAbsent(topic, this::register).retries().get(reason).increment();
    }

    @Override
    public void onCheck(String topic, Idempotent.Mode mode, Duration elapsed) {
        timers.computeIfAbsent(
                        new TimerId(topic, mode),
                        id -> Timer.builder("dedup.client.checks")
                                .description("Duration of claim requests and SQL checks")
                                .tags("topic", topic, "mode", tagValue(mode))
                                .register(registry.get()))
                .record(elapsed);
    }

    @Override
    public void onMissingId(String topic) {
        Counter.builder("dedup.client.missing.ids")
                .description("Webhook deliveries without an id")
                .tags("topic", topic)
                .register(registry.get())
                .increment();
    }

    /** Starts all counters of a topic at zero, so that an alert on a rate sees the first rare event. */
    private Counters register(String topic) {
        return new Counters(
                register("dedup.client.keys", "Keys by outcome", topic, "outcome", Outcome.class),
                register("dedup.client.retries", "Attempts that must be repeated", topic, "reason", Reason.class));
    }

    private <E extends Enum<E>> Map<E, Counter> register(
            String name, String description, String topic, String tag, Class<E> values) {
        Map<E, Counter> byValue = new EnumMap<>(values);
        for (E value : values.getEnumConstants()) {
            Counter.Builder counter =
                    Counter.builder(name).description(description).tags("topic", topic, tag, tagValue(value));
            byValue.put(value, counter.register(registry.get()));
        }
        return byValue;
    }

    private static String tagValue(Enum<?> value) {
        return value.name().toLowerCase(Locale.ROOT);
    }
}

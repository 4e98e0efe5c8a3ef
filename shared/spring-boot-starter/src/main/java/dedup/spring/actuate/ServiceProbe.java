package dedup.spring.actuate;

import dedup.client.DedupClient;
import dedup.client.DedupException;
import java.time.Duration;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.function.Supplier;

/** Reads the application's topics from the service, which the role {@code use} may do. */
record ServiceProbe(DedupClient client, boolean enabled, Supplier<Set<String>> topics) {
    /** For all topics together. */
    private static final Duration DEADLINE = Duration.ofSeconds(3);

    private static final String OK = "ok";

    /** The details hold only problem codes, because messages can quote a URL or a token. */
    record Report(boolean up, Map<String, Object> details) {}

    Report run() {
        // Without the indicator, a health group that names it would fail startup.
        if (!enabled) return new Report(true, Map.of("service", "disabled"));
        long endNs = System.nanoTime() + DEADLINE.toNanos();
        Set<String> names = new TreeSet<>(topics.get());
        Map<String, String> states = new TreeMap<>();
        // Without topics, a response about any topic shows that the service is reachable and accepts the token.
        for (String topic : names.isEmpty() ? Set.of("default") : names) {
            Duration left = Duration.ofNanos(endNs - System.nanoTime());
            try {
                client.withTimes(left, left).getTopic(topic);
                states.put(topic, OK);
            } catch (DedupException error) {
                int status = error.problem().status();
                if (status != 403 && status != 404)
                    return serviceDown(error.problem().code());
                states.put(topic, error.problem().code());
            } catch (IllegalArgumentException invalidTopicOrToken) {
                return serviceDown("invalid-configuration");
            }
        }
        states.keySet().retainAll(names);
        return new Report(states.values().stream().allMatch(OK::equals), Map.of("service", OK, "topics", states));
    }

    private static Report serviceDown(String code) {
        return new Report(false, Map.of("service", code));
    }
}

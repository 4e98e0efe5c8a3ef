package dedup.spring.actuate;

import dedup.spring.IdempotencyObserver;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.composite.CompositeMeterRegistry;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.context.annotation.Bean;

/** Publishes metrics if the application has Micrometer. */
@AutoConfiguration
@ConditionalOnClass(MeterRegistry.class)
public class DedupMetricsAutoConfiguration {
    /**
     * Looks the registry up on first use, which needs no ordering after Spring Boot's own configuration, whose name
     * differs by version. An empty composite discards the values.
     */
    @Bean
    IdempotencyObserver dedupMetrics(ObjectProvider<MeterRegistry> registry) {
        return new DedupMetrics(() -> registry.getIfUnique(CompositeMeterRegistry::new));
    }
}

package dedup.spring.actuate;

import dedup.client.DedupClient;
import org.springframework.boot.actuate.autoconfigure.health.ConditionalOnEnabledHealthIndicator;
import org.springframework.boot.actuate.health.Health;
import org.springframework.boot.actuate.health.HealthIndicator;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;

/** Adapts the probe to the health API of Spring Boot 3. */
@Configuration(proxyBeanMethods = false)
@ConditionalOnClass({HealthIndicator.class, ConditionalOnEnabledHealthIndicator.class})
class Boot3HealthConfiguration {
    @Bean
    @ConditionalOnBean(DedupClient.class)
    @ConditionalOnMissingBean(name = "dedupHealthIndicator")
    @ConditionalOnEnabledHealthIndicator("dedup")
    HealthIndicator dedupHealthIndicator(ServiceProbe probe) {
        return () -> {
            ServiceProbe.Report report = probe.run();
            return (report.up() ? Health.up() : Health.down())
                    .withDetails(report.details())
                    .build();
        };
    }
}

package dedup.spring.actuate;

import dedup.client.DedupClient;
import dedup.spring.DedupAutoConfiguration;
import dedup.spring.IdempotentMethods;
import java.util.HashSet;
import java.util.Set;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Import;
import org.springframework.core.env.Environment;

/** Adds the health indicator {@code dedup}, for whichever health API the application has. */
@AutoConfiguration(after = DedupAutoConfiguration.class)
@Import({Boot3HealthConfiguration.class, Boot4HealthConfiguration.class})
public class DedupHealthAutoConfiguration {
    @Bean
    @ConditionalOnBean(DedupClient.class)
    ServiceProbe dedupServiceProbe(
            DedupClient client, ObjectProvider<IdempotentMethods> methods, Environment environment) {
        // Lazy beans can add topics after startup.
        return new ServiceProbe(client, DedupAutoConfiguration.isEnabled(environment), () -> {
            Set<String> topics = new HashSet<>();
            methods.ifAvailable(found -> topics.addAll(found.claimTopics()));
            String httpTopic = environment.getProperty("dedup.http.topic");
            if (httpTopic != null && !httpTopic.equalsIgnoreCase("false")) topics.add(httpTopic);
            return topics;
        });
    }
}

package shop;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.function.BiConsumer;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.CommandLineRunner;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.retry.support.RetryTemplate;

/** Sends a file of events, one JSON object per line. */
@Configuration(proxyBeanMethods = false)
@Profile("send")
class Sender {
    private static final Logger log = LoggerFactory.getLogger(Sender.class);

    private final String topic;
    private final Path file;

    Sender(@Value("${shop.topic}") String topic, @Value("${shop.events}") String file) {
        this.topic = topic;
        this.file = Path.of(file);
    }

    @Bean
    @Profile("kafka")
    CommandLineRunner sendToKafka(KafkaTemplate<String, String> kafka) {
        return args -> sendAll((key, json) -> kafka.send(topic, key, json).join());
    }

    @Bean
    @Profile("rocketmq")
    CommandLineRunner sendToRocketMq(RocketMQTemplate rocketMq) {
        return args -> sendAll((key, json) -> rocketMq.syncSendOrderly(topic, json, key));
    }

    private void sendAll(BiConsumer<String, String> broker) throws IOException {
        var mapper = new ObjectMapper();
        // A failed send may still have reached the broker, so these retries are a source of duplicates.
        var retries = RetryTemplate.builder().maxAttempts(240).fixedBackoff(500).build();
        try (var reader = Files.newBufferedReader(file)) {
            for (String json : (Iterable<String>) reader.lines()::iterator) {
                var event = mapper.readValue(json, ShopEvent.class);
                retries.execute(attempt -> {
                    if (attempt.getRetryCount() > 0) {
                        log.warn(
                                "Resending {}: {}",
                                event.id(),
                                attempt.getLastThrowable().getMessage());
                    }
                    broker.accept(event.account(), json);
                    return null;
                });
                log.info("Sent {}", event.id());
            }
        }
    }
}

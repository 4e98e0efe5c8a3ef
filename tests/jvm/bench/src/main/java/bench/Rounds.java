package bench;

import java.util.ArrayList;
import java.util.Collections;
import java.util.UUID;
import java.util.concurrent.TimeoutException;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.CommandLineRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.MessageListenerContainer;

/** Each round sends messages, lets one listener at a time consume them, and prints {@code RESULT listener seconds}. */
@SpringBootApplication
public class Rounds implements CommandLineRunner {
    static final String TOPIC = "payments";

    private final KafkaListenerEndpointRegistry registry;
    private final KafkaTemplate<String, String> kafka;
    private final Progress progress;

    @Value("${bench.rounds}")
    private int rounds;

    @Value("${bench.payments}")
    private int payments;

    @Value("${bench.resends}")
    private int resends;

    @Value("${spring.kafka.listener.concurrency}")
    private int partitions;

    Rounds(KafkaListenerEndpointRegistry registry, KafkaTemplate<String, String> kafka, Progress progress) {
        this.registry = registry;
        this.kafka = kafka;
        this.progress = progress;
    }

    public static void main(String[] args) {
        SpringApplication.run(Rounds.class, args).close();
    }

    @Override
    public void run(String... args) throws InterruptedException, TimeoutException {
        var listeners = new ArrayList<>(registry.getListenerContainers());
        for (var listener : listeners) {
            pause(listener);
        }
        for (int round = 0; round < rounds; round++) {
            send();
            for (var listener : listeners) {
                long start = System.nanoTime();
                listener.resume();
                progress.await(payments + resends);
                System.out.println("RESULT " + listener.getListenerId() + " " + (System.nanoTime() - start) / 1e9);
                pause(listener);
            }
            Collections.rotate(listeners, 1);
        }
    }

    /** Spreads the resends evenly. Each one follows its original on the same partition, usually in a later poll. */
    private void send() {
        var ids = new ArrayList<String>();
        for (int i = 0; i < payments; i++) {
            ids.add(UUID.randomUUID().toString());
            kafka.send(TOPIC, i % partitions, null, ids.get(i));
            if ((i + 1L) * resends / payments > (long) i * resends / payments) {
                int original = i / 2;
                kafka.send(TOPIC, original % partitions, null, ids.get(original));
            }
        }
        kafka.flush();
    }

    private static void pause(MessageListenerContainer listener) throws InterruptedException {
        listener.pause();
        while (!listener.isContainerPaused()) {
            Thread.sleep(10);
        }
    }
}

package dedup.spring.actuate;

import static org.assertj.core.api.Assertions.assertThat;

import com.sun.net.httpserver.HttpServer;
import dedup.client.DedupClient;
import dedup.spring.DedupAutoConfiguration;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReference;
import org.awaitility.Awaitility;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.autoconfigure.AutoConfigurations;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;

class TokenFileTest {
    private final AtomicReference<String> validToken = new AtomicReference<>("first");

    @Test
    void healthIsDownOnlyUntilAnExpiredTokenIsReplaced(@TempDir Path directory) throws IOException {
        Path file = Files.writeString(directory.resolve("token"), "first\n");
        HttpServer service = startService();
        try {
            new ApplicationContextRunner()
                    .withConfiguration(AutoConfigurations.of(DedupAutoConfiguration.class))
                    .withPropertyValues(
                            "dedup.url=http://127.0.0.1:" + service.getAddress().getPort(), "dedup.token-file=" + file)
                    .run(context -> {
                        ServiceProbe probe = new ServiceProbe(context.getBean(DedupClient.class), true, Set::of);
                        awaitUp(probe);

                        validToken.set("second");
                        assertThat(probe.run().up()).isFalse();

                        Files.writeString(file, "second\n");
                        awaitUp(probe);
                    });
        } finally {
            service.stop(0);
        }
    }

    /** On a busy machine, a probe can miss its deadline. */
    private static void awaitUp(ServiceProbe probe) {
        Awaitility.await()
                .atMost(Duration.ofSeconds(60))
                .until(() -> probe.run().up());
    }

    private HttpServer startService() throws IOException {
        HttpServer server = HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), 0);
        server.createContext("/", exchange -> {
            boolean valid = ("Bearer " + validToken.get())
                    .equals(exchange.getRequestHeaders().getFirst("Authorization"));
            byte[] body = (valid ? "{}" : "{\"code\":\"unauthenticated\"}").getBytes(StandardCharsets.UTF_8);
            exchange.getResponseHeaders().set("Content-Type", "application/json");
            exchange.sendResponseHeaders(valid ? 200 : 401, body.length);
            exchange.getResponseBody().write(body);
            exchange.close();
        });
        server.start();
        return server;
    }
}

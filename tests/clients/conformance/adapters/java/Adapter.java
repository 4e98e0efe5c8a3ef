import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import dedup.client.DedupClient;
import dedup.client.StoredResult;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.Executors;

/** Serves the Java client to the conformance driver. The suite's README describes the protocol. */
public final class Adapter {
    private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    private Adapter() {}

    public static void main(String[] arguments) throws IOException {
        Map<?, ?> config = parse(arguments[1].getBytes(StandardCharsets.UTF_8));
        DedupClient client = DedupClient.of((String) config.get("service"))
            .withTimes(Duration.ofSeconds(10), Duration.ofMillis((Long) config.get("deadline_ms")));
        if (config.get("token_file") instanceof String file) client = client.withTokenFile(Path.of(file));
        HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", switch (arguments[0]) {
            case "handler" -> new HandlerTarget(client, config);
            case "http" -> new HttpTarget(HttpTarget.endpoint(client, config), config);
            default -> throw new IllegalArgumentException("unknown mode " + arguments[0]);
        });
        server.setExecutor(Executors.newFixedThreadPool(64));
        server.start();
        System.out.println(server.getAddress().getPort());
    }

    /** Reports an effect to the driver and returns the next action. */
    static Map<?, ?> callDriver(Map<?, ?> config, Map<String, ?> effect) throws IOException, InterruptedException {
        return post((String) config.get("callback"), effect);
    }

    static Map<?, ?> post(String url, Map<String, ?> message) throws IOException, InterruptedException {
        HttpRequest request = HttpRequest.newBuilder(URI.create(url))
            .header("content-type", "application/json").POST(HttpRequest.BodyPublishers.ofByteArray(json(message))).build();
        return parse(HTTP.send(request, HttpResponse.BodyHandlers.ofByteArray()).body());
    }

    static Map<?, ?> parse(byte[] json) {
        return (Map<?, ?>) new StoredResult(json, null).json();
    }

    static byte[] json(Object value) {
        return StoredResult.of(value).orElseThrow().body();
    }

    static void send(HttpExchange exchange, int status, byte[] body) throws IOException {
        try (exchange) {
            exchange.sendResponseHeaders(status, body.length == 0 ? -1 : body.length);
            if (body.length > 0) exchange.getResponseBody().write(body);
        }
    }
}

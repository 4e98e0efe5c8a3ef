package dedup.conformance;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.Map;
import org.springframework.beans.factory.annotation.Value;

/** Calls the conformance driver. The suite's README describes the protocol. */
final class Driver {
    static final ObjectMapper JSON = new ObjectMapper();
    private static final HttpClient HTTP =
            HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    private final URI callback;

    Driver(@Value("${conformance.callback}") String callback) {
        this.callback = URI.create(callback);
    }

    /** Reports an effect and returns the next action. */
    JsonNode report(Map<String, ?> effect) throws IOException, InterruptedException {
        return post(callback, effect);
    }

    static JsonNode post(URI url, Map<String, ?> message) throws IOException, InterruptedException {
        HttpRequest request = HttpRequest.newBuilder(url)
                .POST(HttpRequest.BodyPublishers.ofByteArray(JSON.writeValueAsBytes(message)))
                .build();
        return JSON.readTree(
                HTTP.send(request, HttpResponse.BodyHandlers.ofByteArray()).body());
    }
}

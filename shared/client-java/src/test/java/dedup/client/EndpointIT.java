package dedup.client;

import static dedup.client.Fixture.CLIENT;
import static dedup.client.Fixture.TOPIC;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dedup.client.IdempotentEndpoint.Request;
import dedup.client.IdempotentEndpoint.Response;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** The shared request vectors and Java-specific behavior. The conformance suite covers the other HTTP rules. */
public class EndpointIT {
    private final IdempotentEndpoint endpoint = IdempotentEndpoint.of(CLIENT, TOPIC, "eu");
    private final Request request = new Request("POST", "/", Map.of("Idempotency-Key", List.of(Question.newRequestId())), new byte[0]);

    @Test
    public void testRequestVectors() throws IOException {
        List<?> vectors = Fields.of(Json.read(Files.readString(Path.of("../../tests/clients/idempotency.json")))).list("requests");
        assertFalse(vectors.isEmpty());
        for (Fields vector : vectors.stream().map(Fields::of).toList()) {
            Map<String, List<String>> headers = new LinkedHashMap<>();
            for (Object header : vector.list("headers")) {
                List<?> pair = (List<?>) header;
                headers.computeIfAbsent((String) pair.get(0), name -> new ArrayList<>()).add((String) pair.get(1));
            }
            IdempotentEndpoint configured = endpoint;
            if (vector.has("key_header")) configured = endpoint.keyHeader(vector.text("key_header"));
            if (vector.has("key_json")) configured = endpoint.keyJson(vector.text("key_json"));
            Request sent = new Request("POST", vector.text("target"), headers, vector.text("body").getBytes(StandardCharsets.UTF_8));
            Claim claim = configured.claim(sent, (String) vector.raw().get("caller")).orElseThrow();
            assertEquals(Stream.of("key", "fingerprint", "legacy_fingerprint").map(vector::text).toList(),
                List.of(claim.members.get("key"), claim.fingerprint(), claim.legacy().map(legacy -> legacy.fingerprint()).orElse("")));
        }
    }

    @Test
    public void testTheApplicationsExceptionAndResponseReachTheCaller() throws Exception {
        assertThrows(IOException.class, () -> endpoint.handle(request, () -> {
            throw new IOException();
        }));
        Response response = new Response(201, Map.of("Set-Cookie", List.of("a=1", "b=2")), new byte[] {1});
        assertEquals(response, endpoint.handle(request, () -> response));
        assertEquals(new Response(201, Map.of("Idempotent-Replayed", List.of("true")), new byte[] {1}), endpoint.handle(request, () -> null));
    }

    @Test
    public void testInvalidInput() throws Exception {
        assertEquals(400, endpoint.handle(request, null, () -> null).status());
        Request longKey = new Request("POST", "/", Map.of("Idempotency-Key", List.of('"' + "k".repeat(20_000) + '"')), new byte[0]);
        assertEquals(400, endpoint.handle(longKey, () -> null).status());
        Request deep = new Request("POST", "/", Map.of(), "[".repeat(100_000).getBytes(StandardCharsets.UTF_8));
        assertEquals(400, endpoint.keyJson("/id").requireKey().handle(deep, () -> null).status());
        assertThrows(IllegalArgumentException.class, () -> endpoint.keyJson("id"));
        assertThrows(IllegalArgumentException.class, () -> endpoint.keyHeader("X-Id:"));
    }
}

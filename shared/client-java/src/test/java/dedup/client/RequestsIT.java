package dedup.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;

/** How requests with {@code Idempotency-Key} are claimed and answered, by the table that all clients are held to. */
public class RequestsIT {
    private static void each(String rows, Consumer<List<?>> test) throws IOException {
        Fields.of(Json.read(Files.readString(Path.of("../../tests/clients/idempotency.json")))).list(rows).forEach(row -> test.accept((List<?>) row));
    }

    private static String read(String value) {
        try {
            return Requests.read(value);
        } catch (IllegalArgumentException none) {
            return null;
        }
    }

    @Test
    public void testClaims() throws IOException {
        each("values", row -> assertEquals(row.get(1), read((String) row.get(0))));
        each("keys", row -> assertEquals(row.get(3), Requests.key((String) row.get(0), (String) row.get(1), (String) row.get(2))));
        each("fingerprints", row -> {
            byte[] body = ((String) row.get(2)).getBytes(StandardCharsets.UTF_8);
            assertEquals(row.get(3), Requests.fingerprint((String) row.get(0), (String) row.get(1), body));
        });
    }

    @Test
    public void testAnswers() throws IOException {
        each("answers", row -> {
            Refusal refusal = Refusal.read(Fields.of(Map.of("verdict", row.get(0))));
            StoredResult answer = new Processed.Refused<>(refusal).response();
            assertEquals(row, List.of(row.get(0), (long) answer.status(), Fields.of(answer.json()).text("code")));
        });
    }
}

package dedup.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Locale;
import java.util.Map;
import org.junit.jupiter.api.Test;

/** What to tell the broker, by the table that all clients are held to. */
public class AdviceIT {
    /** Seen to fail with {@code in_progress} acknowledged. */
    @Test
    public void testAdvice() throws IOException {
        for (String row : Files.readAllLines(Path.of("../../tests/clients/advice.txt"))) {
            if (row.startsWith("#")) continue;
            String[] words = row.split(" ");
            Advice advice = switch (words[0]) {
                case "verdict" -> CheckDecision.read(Map.of("verdict", words[1], "outcome", words[2])).whenFirst(first -> null, Refusal::advice);
                case "event" -> EventAnswer.read(Map.of("verdict", words[1])).advice();
                default -> Problem.read(Map.of("code", words[1], "pointer", words[3]), Integer.parseInt(words[2]), Duration.ZERO).advice();
            };
            assertEquals(row, row.substring(0, row.indexOf("= ") + 2) + advice.toString().toLowerCase(Locale.ROOT));
        }
    }
}

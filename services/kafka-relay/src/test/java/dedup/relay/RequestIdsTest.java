package dedup.relay;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.stream.Stream;
import org.apache.kafka.common.Uuid;
import org.junit.jupiter.api.Test;

class RequestIdsTest {
    private static final Uuid TOPIC = new Uuid(1, 2);

    @Test
    void theFormatIsStableAcrossReleases() {
        assertEquals("PJybvpsXuK91vM7SeGSuKQ:3:42", new RequestIds("cluster", TOPIC).of(3, 42));
    }

    @Test
    void everyPartOfThePositionCounts() {
        RequestIds ids = new RequestIds("cluster", TOPIC);
        Stream<String> all = Stream.of(
                ids.of(1, 11),
                ids.of(11, 1),
                ids.of(1, 12),
                new RequestIds("mirror", TOPIC).of(1, 11),
                new RequestIds("cluster", new Uuid(1, 3)).of(1, 11));
        assertEquals(5, all.distinct().count());
    }

    @Test
    void fitsTheServiceLimit() {
        assertTrue(new RequestIds("c".repeat(1_000), TOPIC)
                        .of(Integer.MAX_VALUE, Long.MAX_VALUE)
                        .length()
                <= 128);
    }
}

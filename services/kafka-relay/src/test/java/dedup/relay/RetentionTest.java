package dedup.relay;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class RetentionTest {
    private static final long NOW_MS = 1_800_000_000_000L;

    @ParameterizedTest
    @CsvSource({
        "P7D, P10D, true",
        "P7D, P6DT23H1M, true",
        "P7D, P6DT22H59M, false",
        "PT10M, PT9M1S, true",
        "PT10M, PT8M59S, false",
        "P7D, -P1D, false"
    })
    void leavesConsumersTimeToRead(Duration retention, Duration age, boolean expires) {
        assertEquals(expires, new Retention(retention.toMillis()).wouldExpire(NOW_MS - age.toMillis(), NOW_MS));
    }

    @Test
    void unlimitedRetentionAndMissingTimestampsNeverExpire() {
        assertFalse(new Retention(-1).wouldExpire(0, NOW_MS));
        assertFalse(new Retention(Long.MAX_VALUE).wouldExpire(0, NOW_MS));
        assertFalse(new Retention(1_000).wouldExpire(-1, NOW_MS));
    }
}

package dedup.relay;

import static dedup.relay.Fixtures.utf8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;

class HomeClockTest {
    private static final HomeTime TIME = new HomeTime("eu", 50);
    private static final Pending RECORD =
            Pending.of(Fixtures.record(utf8("k"), null), KeyExtractor.parse("record", null), 0);

    /** A reading that the test does not expect finds this empty, and throws. */
    private final Deque<Optional<HomeTime>> readings = new ArrayDeque<>();

    private final HomeClock clock = new HomeClock(records -> readings.remove(), Runnable::run);
    private final long start = System.nanoTime();

    @Test
    void aRecentReadingIsReused() {
        readings.add(Optional.of(TIME));
        assertTrue(refreshAt(0));
        assertTrue(refreshAt(4_999));
        assertEquals(TIME, clock.latest());
    }

    @Test
    void anOutageDelaysTheCallerUntilThereIsAReading() {
        readings.addAll(List.of(Optional.empty(), Optional.of(TIME)));
        assertFalse(refreshAt(0));
        assertFalse(refreshAt(499));
        assertTrue(refreshAt(500));
    }

    @Test
    void aClockThatCannotBeReadKeepsItsLatestReading() {
        readings.addAll(List.of(Optional.of(TIME), Optional.of(HomeTime.UNKNOWN)));
        assertTrue(refreshAt(0));
        assertTrue(refreshAt(5_000));
        assertTrue(readings.isEmpty());
        assertEquals(TIME, clock.latest());
    }

    private boolean refreshAt(long ms) {
        return clock.refresh(
                () -> List.of(RECORD), start + Duration.ofMillis(ms).toNanos());
    }
}

package dedup.relay;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.Optional;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.Uuid;
import org.junit.jupiter.api.Test;

class ProgressTest {
    private static final Uuid TOPIC = Uuid.randomUuid();
    private static final long LOG_END = 100;

    private final Progress progress = SourceOffsets.begin(0, TOPIC, false);

    @Test
    void aFirstCheckCannotHaveStoredTheKey() {
        progress.open(at(50), 0);
        assertFalse(progress.beginCheck(9, 0).mayHaveStored(0, at(60)));
    }

    @Test
    void aRetryTrustsOnlyKeysFromBeforeTheFirstCheck() {
        progress.open(at(50), 0);
        progress.beginCheck(9, 0);
        progress.advance(new OffsetAndMetadata(5), at(70));
        EarlierChecks earlier = progress.beginCheck(19, 0);
        assertFalse(earlier.mayHaveStored(9, at(49)));
        assertTrue(earlier.mayHaveStored(9, at(50)));
        assertTrue(earlier.mayHaveStored(9, HomeTime.UNKNOWN));
        assertFalse(earlier.mayHaveStored(10, at(60)));
    }

    @Test
    void theNextOwnerInheritsTheBoundUpToTheLogEnd() {
        progress.open(at(50), 0);
        progress.beginCheck(9, 0);
        progress.advance(new OffsetAndMetadata(10), at(70));
        assertEquals(new EarlierChecks(LOG_END, at(70)), nextOwner(progress).beginCheck(19, 0));
    }

    @Test
    void anInheritedBoundCoversEveryRecordUntilTheLogEndIsKnown() {
        progress.open(at(50), 0);
        Progress second = SourceOffsets.resume(progress.offset(), TOPIC);
        assertTrue(second.beginCheck(9, 0).mayHaveStored(LOG_END, at(60)));
        assertFalse(second.closeIfIdleSince(System.nanoTime()));
        second.setLogEnd(LOG_END);
        second.setLogEnd(2 * LOG_END);
        assertFalse(second.beginCheck(9, 0).mayHaveStored(LOG_END, at(60)));
    }

    @Test
    void anInheritedBoundStaysUntilItsRecordsAreWritten() {
        progress.open(at(50), 0);
        Progress second = nextOwner(progress);
        second.advance(new OffsetAndMetadata(LOG_END - 1), at(70));
        assertFalse(second.closeIfIdleSince(System.nanoTime()));
        assertEquals(at(50), nextOwner(second).beginCheck(LOG_END - 1, 0).since());
    }

    @Test
    void aPartitionClosesOnlyWhenItIsIdleAndItsChecksAreWritten() {
        progress.open(at(50), 0);
        progress.beginCheck(9, 5);
        assertFalse(progress.closeIfIdleSince(5));
        progress.advance(new OffsetAndMetadata(10), at(70));
        assertFalse(progress.closeIfIdleSince(4));
        assertTrue(progress.closeIfIdleSince(5));
        assertFalse(nextOwner(progress).isOpen());
    }

    @Test
    void anOffsetOfUnknownOriginProvesNothingBeforeTheLogEnd() {
        EarlierChecks unknown = new EarlierChecks(LOG_END, HomeTime.UNKNOWN);
        assertTrue(unknown.mayHaveStored(0, at(-1)));
        assertEquals(
                unknown, fetched(SourceOffsets.begin(0, TOPIC, true), LOG_END).beginCheck(9, 0));
        for (String text : new String[] {"", "topic-id=" + TOPIC, "topic-id=" + TOPIC + " from a later release"}) {
            OffsetAndMetadata offset = new OffsetAndMetadata(5, text);
            assertTrue(SourceOffsets.isUsable(offset, TOPIC));
            assertEquals(unknown, nextOwner(SourceOffsets.resume(offset, TOPIC)).beginCheck(9, 0));
            assertTrue(fetched(SourceOffsets.resume(offset, TOPIC), 5).closeIfIdleSince(System.nanoTime()));
        }
    }

    @Test
    void onlyTheRelaysOwnOffsetKeepsItsLeaderEpoch() {
        assertEquals(Optional.of(3), epochAfterResuming("topic-id=" + TOPIC));
        assertEquals(Optional.of(3), epochAfterResuming(progress.offset().metadata()));
        assertEquals(Optional.empty(), epochAfterResuming(""));
    }

    @Test
    void anOffsetOfADeletedTopicIsNotUsed() {
        assertFalse(SourceOffsets.isUsable(progress.offset(), Uuid.randomUuid()));
        assertFalse(SourceOffsets.isUsable(new OffsetAndMetadata(5, "topic-id=old"), TOPIC));
    }

    @Test
    void theMetadataOfRelease040IsRead() {
        assertEquals(
                Optional.of(new OffsetMetadata("id", at(50))),
                OffsetMetadata.parse("relay topic-id=id checked-since=50@eu"));
        assertEquals(Optional.of(new OffsetMetadata("id", null)), OffsetMetadata.parse("relay topic-id=id unchecked"));
    }

    @Test
    void theClocksOfTwoHomesMayDifferByAMinute() {
        assertFalse(at(1).isCertainlyBefore(new HomeTime("us", 60_001)));
        assertTrue(at(1).isCertainlyBefore(new HomeTime("us", 60_002)));
    }

    private static Optional<Integer> epochAfterResuming(String metadata) {
        OffsetAndMetadata offset = new OffsetAndMetadata(5, Optional.of(3), metadata);
        return SourceOffsets.resume(offset, TOPIC).offset().leaderEpoch();
    }

    private static Progress nextOwner(Progress previous) {
        return fetched(SourceOffsets.resume(previous.offset(), TOPIC), LOG_END);
    }

    private static Progress fetched(Progress progress, long logEnd) {
        progress.setLogEnd(logEnd);
        return progress;
    }

    private static HomeTime at(long ms) {
        return new HomeTime("eu", ms);
    }
}

package dedup.relay;

import org.apache.kafka.clients.consumer.OffsetAndMetadata;

/**
 * One partition's next offset, and the checks of its unwritten records. The partition's next owner learns both from
 * the committed {@link #offset}.
 *
 * <p>A partition is closed while none of its unwritten records has been checked. Its next owner can then drop every
 * duplicate, however long the partition was left alone. The caller must therefore commit the offset after
 * {@link #open}, and before the next check.
 */
final class Progress {
    private final String topicId;
    private OffsetAndMetadata next;
    /** Null while the partition is closed. */
    private EarlierChecks checks;

    private long activeAtNanos = System.nanoTime();

    Progress(OffsetAndMetadata next, OffsetMetadata metadata) {
        this.topicId = metadata.topicId();
        this.next = next;
        if (metadata.checkedSince() != null) {
            checks = new EarlierChecks(Long.MAX_VALUE, metadata.checkedSince());
        }
    }

    /** Returns whether earlier owners may have checked any record, because the partition's end is not known yet. */
    boolean awaitsLogEnd() {
        return isOpen() && checks.endOffset() == Long.MAX_VALUE;
    }

    /** @param logEnd the partition's end at any time after its assignment. Earlier owners cannot have read further. */
    void setLogEnd(long logEnd) {
        if (awaitsLogEnd()) {
            checks = new EarlierChecks(logEnd, checks.since());
        }
    }

    /** Returns the offset to commit, with its metadata. */
    OffsetAndMetadata offset() {
        OffsetMetadata metadata = new OffsetMetadata(topicId, isOpen() ? checks.since() : null);
        return new OffsetAndMetadata(next.offset(), next.leaderEpoch(), metadata.format());
    }

    boolean isOpen() {
        return checks != null;
    }

    /** @param clock any past reading of a home's clock */
    void open(HomeTime clock, long nowNanos) {
        checks = new EarlierChecks(next.offset(), clock);
        activeAtNanos = nowNanos;
    }

    /** Notes a check of the records up to {@code lastOffset}, and returns the checks before this one. */
    EarlierChecks beginCheck(long lastOffset, long nowNanos) {
        EarlierChecks earlier = checks;
        checks = checks.extendTo(lastOffset + 1);
        activeAtNanos = nowNanos;
        return earlier;
    }

    /** Notes that the records before {@code position} are written. */
    void advance(OffsetAndMetadata position, HomeTime clock) {
        next = position;
        if (isSettled() && clock.isKnown()) {
            checks = new EarlierChecks(next.offset(), clock);
        }
    }

    /** Closes the partition if every checked record is written, and no check began after {@code nanos}. */
    boolean closeIfIdleSince(long nanos) {
        if (!isSettled() || activeAtNanos - nanos > 0) {
            return false;
        }
        checks = null;
        return true;
    }

    private boolean isSettled() {
        return isOpen() && next.offset() >= checks.endOffset();
    }
}

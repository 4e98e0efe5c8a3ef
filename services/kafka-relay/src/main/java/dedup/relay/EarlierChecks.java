package dedup.relay;

/**
 * The checks that any relay may have made of a partition's unwritten records.
 *
 * <p>Archives store no request ids, so a record gets {@code duplicate} even if the archived key comes from its own
 * earlier check. The relay can drop the record only if it can rule that out.
 *
 * @param endOffset no record at or after this offset has been checked
 * @param since no unwritten record was checked before this time
 */
record EarlierChecks(long endOffset, HomeTime since) {
    static final EarlierChecks UNKNOWN = new EarlierChecks(Long.MAX_VALUE, HomeTime.UNKNOWN);

    /** Adds checks of the records before {@code offset}. */
    EarlierChecks extendTo(long offset) {
        return new EarlierChecks(Math.max(endOffset, offset), since);
    }

    /** Returns whether the record's own check may have stored a key that was first seen by {@code firstSeenBy}. */
    boolean mayHaveStored(long offset, HomeTime firstSeenBy) {
        return offset < endOffset && !firstSeenBy.isCertainlyBefore(since);
    }
}

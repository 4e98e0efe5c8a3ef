package dedup.spring.transaction;

import java.util.HexFormat;

/** What the service stores with a completion: the table that has the key's row, and until which second it keeps it. */
record InboxReceipt(long tableId, long keptUntilS) {
    private static final HexFormat HEX = HexFormat.of();

    static InboxReceipt of(InboxRow identity, InboxRow row) {
        return new InboxReceipt(identity.attemptId(), row.keptUntilMs() / 1000);
    }

    static InboxReceipt parse(String text) {
        return new InboxReceipt(HexFormat.fromHexDigitsToLong(text, 0, 8), HexFormat.fromHexDigitsToLong(text, 8, 16));
    }

    String text() {
        return HEX.toHexDigits(tableId << 32 | keptUntilS);
    }

    long keptUntilMs() {
        return keptUntilS * 1000;
    }

    /** @param identity null if the table has none */
    boolean names(InboxRow identity) {
        return identity != null && identity.attemptId() == tableId;
    }

    /** @param watermark null if the table has none */
    boolean outlasts(InboxRow watermark) {
        return watermark == null || watermark.grantedAtMs() < keptUntilMs();
    }
}

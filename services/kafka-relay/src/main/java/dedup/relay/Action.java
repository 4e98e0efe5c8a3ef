package dedup.relay;

/** What to do with a checked record. */
record Action(Kind kind, String reason, String detail) {
    enum Kind {
        FORWARD,
        DROP,
        DEAD_LETTER,
        /** Check it again later. Its partition waits. */
        WAIT,
        /** It may or may not be in the target, so the relay stops in front of it. */
        ARCHIVED
    }

    static final Action FORWARD = new Action(Kind.FORWARD, "", "");
    static final Action DROP = new Action(Kind.DROP, "", "");
    static final Action ARCHIVED = new Action(Kind.ARCHIVED, "", "");

    static Action deadLetter(String reason, String detail) {
        return new Action(Kind.DEAD_LETTER, reason, detail);
    }

    static Action unusableKey(String detail) {
        return deadLetter("unusable-key", detail);
    }

    static Action waitFor(String detail) {
        return new Action(Kind.WAIT, "", detail);
    }
}

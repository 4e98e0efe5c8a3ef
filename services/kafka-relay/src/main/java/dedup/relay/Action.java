package dedup.relay;

/** What to do with a checked record. */
record Action(Kind kind, String reason, String detail) {
    enum Kind {
        FORWARD,
        DROP,
        DEAD_LETTER,
        /** Check it again later. Its partition waits. */
        WAIT,
        /** Writing or dropping it could lose it, so the relay stops in front of it. */
        STOP
    }

    static final Action FORWARD = new Action(Kind.FORWARD, "", "");
    static final Action DROP = new Action(Kind.DROP, "", "");

    static Action deadLetter(String reason, String detail) {
        return new Action(Kind.DEAD_LETTER, reason, detail);
    }

    static Action unusableKey(String detail) {
        return deadLetter("unusable-key", detail);
    }

    static Action stop(String message) {
        return new Action(Kind.STOP, "", message);
    }

    static Action waitFor(String detail) {
        return new Action(Kind.WAIT, "", detail);
    }
}

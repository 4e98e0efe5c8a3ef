package dedup.relay;

/** A record has no usable key. The message becomes a header of its dead letter, and never quotes the record. */
final class UnusableKeyException extends Exception {
    private static final long serialVersionUID = 1;

    UnusableKeyException(String message) {
        super(message, null, false, false);
    }
}

package dedup.relay;

/** An error that retrying cannot fix. The relay prints the message, which says what to do, and exits. */
final class FatalException extends RuntimeException {
    private static final long serialVersionUID = 1;

    FatalException(String format, Object... arguments) {
        super(format.formatted(arguments));
    }
}

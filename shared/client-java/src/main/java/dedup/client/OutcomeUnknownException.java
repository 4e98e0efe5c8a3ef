package dedup.client;

/**
 * Thrown by a handler that cannot tell whether its effect happened. The client lets the lease expire, and the topic's {@code on_failure}
 * decides whether the handler runs again.
 *
 * <p>Throw it for errors that the client does not recognize, such as gRPC's {@code DEADLINE_EXCEEDED}. The client
 * recognizes a lost connection of a socket, JDBC, the JDK's HTTP clients, Apache HttpClient, OkHttp or Reactor Netty.
 * It also recognizes a class with {@code Timeout}, {@code TimedOut}, {@code DeadlineExceeded}, {@code Interrupt} or
 * {@code Cancellation} in its name, even as a cause or a suppressed exception. A failure to connect is an ordinary
 * failure, because that request was never sent.
 */
public final class OutcomeUnknownException extends RuntimeException {
    private static final long serialVersionUID = 1;

    public OutcomeUnknownException(String reason) {
        super(reason);
    }

    public OutcomeUnknownException(String reason, Throwable cause) {
        super(reason, cause);
    }
}

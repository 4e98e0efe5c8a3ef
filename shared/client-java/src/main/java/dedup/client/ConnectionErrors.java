package dedup.client;

import java.io.EOFException;
import java.io.IOException;
import java.net.SocketException;
import java.nio.channels.ClosedChannelException;
import java.sql.SQLException;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import javax.net.ssl.SSLHandshakeException;

/**
 * Tells a failure to connect from a connection that was lost after sending. Libraries share no exception types for
 * this, and the JDK often throws a bare {@code IOException}, so class names, messages and stack frames decide.
 */
final class ConnectionErrors {
    private static final Pattern CONNECT_TYPES = Pattern.compile(String.join(
            "|",
            "^(Connect|NoRouteToHost|UnknownHost|UnresolvedAddress|Bind|SSLHandshake|SSLPeerUnverified)Exception$",
            "(Connect|SslHandshake|ConnectionRequest|ConnectionPool|PoolAcquire|DnsNameResolver)TimeoutException$",
            "^RequestNotExecutedException$"));
    private static final Pattern CONNECT_MESSAGES = Pattern.compile(
            "connect timed out|connection refused|closed BEFORE send operation", Pattern.CASE_INSENSITIVE);
    private static final Pattern CONNECT_FRAMES = Pattern.compile(
            "(java\\.net|sun\\.nio\\.ch|sun\\.security\\.ssl)\\.\\w+\\.(connect0?|finishConnect|startHandshake)");

    private static final Pattern LOST_TYPES = Pattern.compile(String.join(
            "|",
            "NoHttpResponse|ConnectionClosed|TruncatedChunk|MalformedChunkCoding", // Apache HttpClient
            "StreamReset|ConnectionShutdown", // OkHttp, and HTTP/2 in Apache HttpClient
            "PrematureClose|PrematureChannelClosure|StacklessClosedChannel", // Netty and Reactor Netty
            "HttpClosed|^EofException$|^DisconnectException$|^NetworkException$")); // Vert.x, Jetty and Kafka
    private static final Pattern LOST_MESSAGES = Pattern.compile(
            String.join(
                    "|",
                    "connection (was |has been )?(reset|closed|abort)|broken pipe|forcibly closed",
                    "premature EOF|unexpected end of stream on|received no bytes|GOAWAY|RST_STREAM",
                    "error writing (request body )?to server|invalid http response|incomplete output stream"),
            Pattern.CASE_INSENSITIVE);
    /** Code that reads and writes an established connection. */
    private static final Pattern TRANSPORT_CLASSES = Pattern.compile(String.join(
            "|",
            "jdk\\.internal\\.net\\.http\\.(Http1|Http2|Stream|SocketTube|ResponseContent|common\\.).*",
            "sun\\.net\\.www\\.http\\..*|sun\\.nio\\.ch\\.\\w*Socket.*|sun\\.security\\.ssl\\.SSL(Socket|Engine).*",
            "okhttp3\\.internal\\.http[12]\\..*"));
    /** Code for which the end of a stream is the end of a connection. */
    private static final Pattern CLIENT_CLASSES =
            Pattern.compile("(okhttp3|org\\.apache\\.(hc|http)|org\\.eclipse\\.jetty\\.client|io\\.netty)\\..*");

    private static final Pattern STREAM_WRAPPERS = Pattern.compile("(java\\.io|okio)\\..*");

    private ConnectionErrors() {}

    /** Looks at this exception only, not at its causes. */
    static boolean isConnectFailure(Throwable error) {
        // HttpURLConnection reconnects and sends a request again after losing its response.
        if (Failures.hasType(error, CONNECT_TYPES)) return !isResend(error);
        // Netty reports a connection that closes during the handshake this way.
        if (error instanceof ClosedChannelException
                && Stream.of(error.getSuppressed()).anyMatch(SSLHandshakeException.class::isInstance)) {
            return true;
        }
        if (error instanceof SQLException sql)
            return "08001".equals(sql.getSQLState()) || "08004".equals(sql.getSQLState());
        if (!(error instanceof IOException) && !isReactorAbort(error)) return false;
        return !isResend(error)
                && (hasMessage(error, CONNECT_MESSAGES) || frames(error).anyMatch(CONNECT_FRAMES.asMatchPredicate()));
    }

    /** Looks at this exception only. The caller must rule out a failure to connect among its causes. */
    static boolean isLost(Throwable error) {
        if (error instanceof SocketException || Failures.hasType(error, LOST_TYPES) || isReactorAbort(error))
            return true;
        if (error instanceof SQLException sql)
            return sql.getSQLState() != null && sql.getSQLState().startsWith("08");
        if (!(error instanceof IOException)) return false;
        String origin = Stream.of(error.getStackTrace())
                .map(StackTraceElement::getClassName)
                .filter(STREAM_WRAPPERS.asMatchPredicate().negate())
                .findFirst()
                .orElse("");
        boolean ended = error instanceof EOFException || error instanceof ClosedChannelException;
        return hasMessage(error, LOST_MESSAGES)
                || TRANSPORT_CLASSES.matcher(origin).matches()
                || ended && CLIENT_CLASSES.matcher(origin).matches();
    }

    private static boolean isResend(Throwable error) {
        return frames(error).anyMatch("sun.net.www.http.HttpClient.parseHTTP"::equals)
                && frames(error).anyMatch("sun.net.www.http.HttpClient.openServer"::equals);
    }

    private static boolean isReactorAbort(Throwable error) {
        return error.getClass().getName().equals("reactor.netty.channel.AbortedException");
    }

    private static Stream<String> frames(Throwable error) {
        return Stream.of(error.getStackTrace()).map(frame -> frame.getClassName() + "." + frame.getMethodName());
    }

    private static boolean hasMessage(Throwable error, Pattern pattern) {
        try {
            String message = error.getMessage();
            return message != null && pattern.matcher(message).find();
        } catch (RuntimeException unprintable) {
            return false;
        }
    }
}

package dedup.testkit;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;

/** Free loopback ports. Each stays bound until its socket is closed, so no other test can take it. */
public final class Ports {
    private Ports() {}

    /** Returns a socket that accepts connections. */
    public static ServerSocket listen() {
        try {
            return new ServerSocket(0, 100, InetAddress.getByName("127.0.0.1"));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    /** Returns a socket whose local port refuses connections. */
    public static Socket refuse() throws IOException {
        Socket socket = new Socket();
        socket.bind(new InetSocketAddress("127.0.0.1", 0));
        return socket;
    }
}

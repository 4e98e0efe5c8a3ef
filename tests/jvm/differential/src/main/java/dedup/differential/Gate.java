package dedup.differential;

import java.io.Closeable;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** A TCP proxy between one application and the service, which can stage an outage. */
final class Gate implements AutoCloseable {
    private final URI service = URI.create(Servers.variable("DEDUP_URL"));
    private final ServerSocket listener =
            Servers.call(() -> new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1")));
    private final Set<Socket> sockets = ConcurrentHashMap.newKeySet();
    private final StringBuffer requests = new StringBuffer();
    private boolean down;
    private volatile boolean refused;

    Gate() {
        inBackground(this::accept);
    }

    String url() {
        return "http://127.0.0.1:" + listener.getLocalPort();
    }

    /** Closes all connections, and every new one until {@link #restore}. */
    synchronized void cut() {
        down = true;
        sockets.forEach(Gate::discard);
    }

    synchronized void restore() {
        down = false;
    }

    boolean hasRefused() {
        return refused;
    }

    boolean hasForwarded(String text) {
        return requests.indexOf(text) >= 0;
    }

    @Override
    public void close() {
        discard(listener);
        cut();
    }

    private void accept() {
        try {
            while (true) connect(listener.accept());
        } catch (IOException closed) {
            discard(listener);
        }
    }

    private synchronized void connect(Socket client) throws IOException {
        if (down) {
            refused = true;
            client.close();
            return;
        }
        Socket server = new Socket(service.getHost(), service.getPort());
        sockets.addAll(Set.of(client, server));
        inBackground(() -> copy(client, server, requests));
        inBackground(() -> copy(server, client, new StringBuffer()));
    }

    private void copy(Socket from, Socket to, StringBuffer log) {
        byte[] buffer = new byte[8_192];
        try (from;
                to) {
            to.setTcpNoDelay(true);
            for (int length; (length = from.getInputStream().read(buffer)) > 0; ) {
                log.append(new String(buffer, 0, length, StandardCharsets.ISO_8859_1));
                to.getOutputStream().write(buffer, 0, length);
            }
        } catch (IOException closed) {
            // Either side, or cut(), has ended the connection.
        }
        sockets.remove(from);
    }

    private static void discard(Closeable socket) {
        try {
            socket.close();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static void inBackground(Runnable task) {
        Thread thread = new Thread(task, "gate");
        thread.setDaemon(true);
        thread.start();
    }
}

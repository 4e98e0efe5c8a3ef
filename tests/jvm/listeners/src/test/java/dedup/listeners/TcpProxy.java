package dedup.listeners;

import java.io.Closeable;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.util.StringUtils;

/** A loopback proxy that can simulate an outage, and remembers what its clients sent. */
final class TcpProxy implements AutoCloseable {
    private final URI target;
    private final ServerSocket listener;
    private final Set<Socket> sockets = ConcurrentHashMap.newKeySet();
    private final StringBuffer sent = new StringBuffer();
    private boolean broken;

    TcpProxy(URI target) {
        this.target = target;
        try {
            listener = new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
        inBackground(this::accept);
    }

    String address() {
        return "127.0.0.1:" + listener.getLocalPort();
    }

    /** Closes all connections, and every new one until {@link #restore}. */
    synchronized void cut() {
        broken = true;
        sockets.forEach(this::discard);
    }

    synchronized void restore() {
        broken = false;
    }

    /** How often clients have sent this text. */
    int count(String text) {
        return StringUtils.countOccurrencesOf(sent.toString(), text);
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

    private synchronized void connect(Socket client) {
        if (broken) {
            discard(client);
            return;
        }
        try {
            Socket server = new Socket(target.getHost(), target.getPort());
            sockets.addAll(List.of(client, server));
            inBackground(() -> copy(client, server, true));
            inBackground(() -> copy(server, client, false));
        } catch (IOException unreachable) {
            discard(client);
        }
    }

    private void copy(Socket from, Socket to, boolean record) {
        byte[] buffer = new byte[16_384];
        try (from;
                to) {
            to.setTcpNoDelay(true);
            for (int length; (length = from.getInputStream().read(buffer)) > 0; ) {
                if (record) sent.append(new String(buffer, 0, length, StandardCharsets.ISO_8859_1));
                to.getOutputStream().write(buffer, 0, length);
            }
        } catch (IOException closed) {
            // Either side, or cut(), has ended the connection.
        }
        sockets.remove(from);
    }

    private void discard(Closeable socket) {
        try {
            socket.close();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private static void inBackground(Runnable task) {
        Thread thread = new Thread(task, "tcp-proxy");
        thread.setDaemon(true);
        thread.start();
    }
}

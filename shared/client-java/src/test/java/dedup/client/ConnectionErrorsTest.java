package dedup.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dedup.testkit.Ports;
import java.io.ByteArrayInputStream;
import java.io.DataInputStream;
import java.io.IOException;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.net.ConnectException;
import java.net.HttpURLConnection;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.SocketException;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.net.UnknownHostException;
import java.net.http.HttpClient;
import java.net.http.HttpConnectTimeoutException;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.sql.SQLException;
import java.util.List;
import java.util.concurrent.TimeoutException;
import java.util.stream.Stream;
import okhttp3.OkHttpClient;
import okhttp3.RequestBody;
import org.apache.hc.client5.http.impl.classic.BasicHttpClientResponseHandler;
import org.apache.hc.client5.http.impl.classic.HttpClients;
import org.apache.hc.core5.http.io.support.ClassicRequestBuilder;
import org.apache.http.client.methods.RequestBuilder;
import org.apache.http.entity.StringEntity;
import org.apache.http.impl.client.BasicResponseHandler;
import org.apache.http.impl.client.HttpClientBuilder;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.web.client.RestClient;
import org.springframework.web.client.RestTemplate;
import org.springframework.web.reactive.function.client.WebClient;

/** Classifies the exceptions that real HTTP clients throw when a local server fails. */
@Timeout(120)
class ConnectionErrorsTest {
    private static final String BODY = "charge";

    private enum Fault {
        CLOSED_WITHOUT_RESPONSE(true, ""),
        RESET(true, ""),
        BROKEN_CHUNK(true, "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n10\r\npaid"),
        SHORT_BODY(true, "HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\npaid"),
        ERROR_STATUS(false, "HTTP/1.1 500 Error\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"),
        REFUSED(false, ""),
        FAILED_HANDSHAKE(false, "");

        final boolean unknown;
        final String response;

        Fault(boolean unknown, String response) {
            this.unknown = unknown;
            this.response = response;
        }
    }

    private enum Library {
        JDK,
        URL_CONNECTION,
        APACHE_4,
        APACHE_5,
        OKHTTP,
        REST_TEMPLATE,
        REST_CLIENT,
        WEB_CLIENT_ON_REACTOR_NETTY
    }

    static Stream<Arguments> faults() {
        return Stream.of(Library.values())
                .flatMap(library -> Stream.of(Fault.values())
                        // HttpURLConnection returns a short body without an error.
                        .filter(fault -> fault != Fault.SHORT_BODY
                                || library != Library.URL_CONNECTION && library != Library.REST_TEMPLATE)
                        .map(fault -> Arguments.of(library, fault)));
    }

    @ParameterizedTest
    @MethodSource("faults")
    void onlyAConnectionLostAfterSendingIsUnknown(Library library, Fault fault) throws IOException {
        try (ServerSocket server = Ports.listen();
                Socket refusing = Ports.refuse()) {
            int port = fault == Fault.REFUSED ? refusing.getLocalPort() : server.getLocalPort();
            URI uri = uri(port, fault == Fault.FAILED_HANDSHAKE ? "https" : "http");
            Once.inBackground("server", () -> serve(server, fault, false));
            Exception error = assertThrows(Exception.class, () -> post(library, uri));
            assertEquals(fault.unknown, Failures.isOutcomeUnknown(error), () -> trace(error));
        }
    }

    @Test
    void aRefusedResendOfALostRequestIsUnknown() throws IOException {
        try (ServerSocket server = Ports.listen()) {
            URI uri = uri(server.getLocalPort(), "http");
            Once.inBackground("server", () -> serve(server, Fault.CLOSED_WITHOUT_RESPONSE, true));
            Exception error = assertThrows(ConnectException.class, () -> post(Library.URL_CONNECTION, uri));
            assertTrue(Failures.isOutcomeUnknown(error), () -> trace(error));
        }
    }

    @Test
    void failuresBeforeSendingAndUnrelatedErrorsArePlain() {
        for (Exception error : List.of(
                new UnknownHostException("provider"),
                new HttpConnectTimeoutException("timed out"),
                new SocketTimeoutException("Connect timed out"),
                new org.apache.hc.client5.http.ConnectTimeoutException("timed out"),
                new io.netty.channel.ConnectTimeoutException(),
                new SQLException("link failure", "08S01", new ConnectException()),
                new SQLException("cannot connect", "08001", new SocketTimeoutException()),
                new SQLException("duplicate key", "23505"),
                new IllegalStateException("connection reset"),
                assertThrows(IOException.class, new DataInputStream(new ByteArrayInputStream(new byte[0]))::readInt))) {
            assertFalse(Failures.isOutcomeUnknown(new IllegalStateException(error)), error::toString);
        }
    }

    @Test
    void aLaterFailureToConnectDoesNotHideAnUnknownOutcome() {
        Exception retried = new ConnectException();
        retried.addSuppressed(new SocketException("Connection reset"));
        for (Throwable error : List.of(
                retried,
                new OutcomeUnknownException("no confirmation", new ConnectException()),
                new TimeoutException().initCause(new ConnectException()))) {
            assertTrue(Failures.isOutcomeUnknown(error), error::toString);
        }
    }

    @Test
    void aLostDatabaseConnectionIsUnknown() {
        assertTrue(Failures.isOutcomeUnknown(new SQLException("I/O error", "08006")));
    }

    private static void post(Library library, URI uri) throws Exception {
        switch (library) {
            case JDK -> {
                HttpRequest request = HttpRequest.newBuilder(uri)
                        .POST(HttpRequest.BodyPublishers.ofString(BODY))
                        .build();
                requireOk(HttpClient.newHttpClient()
                        .send(request, HttpResponse.BodyHandlers.ofString())
                        .statusCode());
            }
            case URL_CONNECTION -> {
                HttpURLConnection connection = (HttpURLConnection) uri.toURL().openConnection();
                connection.setDoOutput(true);
                connection.getOutputStream().write(BODY.getBytes(StandardCharsets.UTF_8));
                connection.getInputStream().readAllBytes();
            }
            case APACHE_4 -> {
                try (var client = HttpClientBuilder.create().build()) {
                    client.execute(
                            RequestBuilder.post(uri)
                                    .setEntity(new StringEntity(BODY))
                                    .build(),
                            new BasicResponseHandler());
                }
            }
            case APACHE_5 -> {
                try (var client = HttpClients.createDefault()) {
                    client.execute(
                            ClassicRequestBuilder.post(uri).setEntity(BODY).build(),
                            new BasicHttpClientResponseHandler());
                }
            }
            case OKHTTP -> {
                var request = new okhttp3.Request.Builder()
                        .url(uri.toURL())
                        .post(RequestBody.create(BODY.getBytes(StandardCharsets.UTF_8)))
                        .build();
                try (var response = new OkHttpClient().newCall(request).execute()) {
                    response.body().string();
                    requireOk(response.code());
                }
            }
            case REST_TEMPLATE -> new RestTemplate().postForObject(uri, BODY, String.class);
            case REST_CLIENT ->
                RestClient.create().post().uri(uri).body(BODY).retrieve().body(String.class);
            case WEB_CLIENT_ON_REACTOR_NETTY ->
                WebClient.create()
                        .post()
                        .uri(uri)
                        .bodyValue(BODY)
                        .retrieve()
                        .bodyToMono(String.class)
                        .block();
        }
    }

    private static void requireOk(int status) throws IOException {
        if (status != 200) throw new IOException("status " + status);
    }

    private static URI uri(int port, String scheme) {
        return URI.create(scheme + "://127.0.0.1:" + port + "/");
    }

    private static void serve(ServerSocket server, Fault fault, boolean once) {
        while (!server.isClosed()) {
            try (Socket connection = server.accept()) {
                if (once) server.close();
                if (fault == Fault.FAILED_HANDSHAKE) {
                    connection.getInputStream().read(new byte[1 << 14]);
                    continue;
                }
                readRequest(connection);
                connection.setSoLinger(fault == Fault.RESET, 0);
                connection.getOutputStream().write(fault.response.getBytes(StandardCharsets.UTF_8));
            } catch (IOException closed) {
                // The client or the test has ended.
            }
        }
    }

    private static void readRequest(Socket connection) throws IOException {
        DataInputStream input = new DataInputStream(connection.getInputStream());
        String request = "";
        while (!request.endsWith("\r\n\r\n" + BODY) && !request.endsWith(BODY + "\r\n0\r\n\r\n")) {
            request += (char) input.readByte();
        }
    }

    private static String trace(Exception error) {
        StringWriter text = new StringWriter();
        error.printStackTrace(new PrintWriter(text));
        return text.toString();
    }
}

package dedup.client;

import dedup.testkit.TcpProxy;
import java.io.BufferedInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.net.Socket;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.util.ArrayDeque;
import java.util.Collections;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ThreadLocalRandom;

/** Scripts the HTTP responses of a {@link TcpProxy}. Without an upstream, it is a stub of the service. */
final class Faulty implements AutoCloseable {
    record Request(String method, String path, Map<String, String> headers, String body) {
        @SuppressWarnings("unchecked")
        Map<String, Object> json() {
            return (Map<String, Object>) Json.read(body);
        }
    }

    /** The reply's status line, headers and body; null: the connection breaks. */
    @FunctionalInterface
    interface Step {
        String reply(Faulty server, Request request) throws Exception;
    }

    private static final HttpClient HTTP = HttpClient.newHttpClient();

    /** The connection breaks before the service gets the request. */
    static final Step LOSE_REQUEST = (server, request) -> null;

    /** What the service says. */
    static final Step PASS_ON = (server, request) -> {
        HttpRequest passed = HttpRequest.newBuilder(URI.create(server.upstream + request.path())).header("content-type", "application/json")
            .method(request.method(), HttpRequest.BodyPublishers.ofString(request.body())).build();
        HttpResponse<String> answer = HTTP.send(passed, HttpResponse.BodyHandlers.ofString());
        return message(answer.statusCode(), "", answer.body());
    };

    /** The service did it, and nobody is told. */
    static final Step LOSE_REPLY = (server, request) -> {
        if (server.upstream != null) PASS_ON.reply(server, request);
        return null;
    };

    /** Cuts a fifth of all calls before they arrive, and a fifth of all replies. */
    static final Step LOSSY = (server, request) -> {
        int dice = ThreadLocalRandom.current().nextInt(5);
        return (dice == 0 ? LOSE_REQUEST : dice == 1 ? LOSE_REPLY : PASS_ON).reply(server, request);
    };

    final List<Request> seen = new CopyOnWriteArrayList<>();
    final String url;
    private final TcpProxy proxy;
    private final Deque<Step> steps = new ArrayDeque<>();
    private final String upstream;

    /** Takes a step per request, then goes on with the last one. */
    Faulty(String upstream, Step... steps) throws IOException {
        this.upstream = upstream;
        Collections.addAll(this.steps, steps);
        this.proxy = new TcpProxy(this::serve);
        this.url = "http://" + proxy.address();
    }

    static Step reply(int status, Object body) {
        return (server, request) -> message(status, "", Json.write(body));
    }

    static Step late(long ms, Step step) {
        return (server, request) -> {
            Thread.sleep(ms);
            return step.reply(server, request);
        };
    }

    /** As a broken client would ask, to whom each repetition is another question. */
    static Step withNewId(Step step) {
        return (server, request) -> {
            Map<String, Object> question = new TreeMap<>(request.json());
            question.put("request_id", Question.newRequestId());
            return step.reply(server, new Request(request.method(), request.path(), request.headers(), Json.write(question)));
        };
    }

    static String message(int status, String headers, String body) {
        int length = body.getBytes(StandardCharsets.UTF_8).length;
        return "HTTP/1.1 " + status + " X\r\n" + headers + "connection: close\r\ncontent-length: " + length + "\r\n\r\n" + body;
    }

    List<Object> requestIds() {
        return seen.stream().map(request -> request.json().get("request_id")).toList();
    }

    private void serve(Socket line) throws Exception {
        InputStream in = new BufferedInputStream(line.getInputStream());
        String[] first = read(in).split(" ");
        if (first.length < 3) return;
        Map<String, String> headers = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
        for (String header = read(in); !header.isEmpty(); header = read(in)) {
            headers.put(header.substring(0, header.indexOf(':')), header.substring(header.indexOf(':') + 1).strip());
        }
        int length = Integer.parseInt(headers.getOrDefault("content-length", "0"));
        Request request = new Request(first[0], first[1], headers, new String(in.readNBytes(length), StandardCharsets.UTF_8));
        Step step;
        synchronized (steps) {
            seen.add(request);
            step = steps.size() == 1 ? steps.peek() : steps.remove();
        }
        String reply = step.reply(this, request);
        if (reply != null) line.getOutputStream().write(reply.getBytes(StandardCharsets.UTF_8));
    }

    private static String read(InputStream in) throws IOException {
        StringBuilder text = new StringBuilder();
        for (int next = in.read(); next >= 0 && next != '\n'; next = in.read()) text.append((char) next);
        return text.toString().strip();
    }

    @Override
    public void close() throws IOException {
        proxy.close();
    }
}

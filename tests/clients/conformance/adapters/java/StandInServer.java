package dedup.junit.memory;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpHandler;
import dedup.client.StoredResult;
import java.io.IOException;
import java.util.Map;

/** The mode {@code stand-in}: serves the engine of {@code InMemoryDedup}, whose package it shares, over HTTP. */
public final class StandInServer implements HttpHandler {
    private final Engine engine = new Engine();

    @Override
    public void handle(HttpExchange exchange) throws IOException {
        try (exchange) {
            Reply reply = serve(exchange);
            byte[] body = reply.bytes();
            exchange.getResponseHeaders().set("content-type", "application/json");
            exchange.sendResponseHeaders(reply.status(), body.length);
            exchange.getResponseBody().write(body);
        }
    }

    private Reply serve(HttpExchange exchange) throws IOException {
        String path = exchange.getRequestURI().toString();
        byte[] body = exchange.getRequestBody().readAllBytes();
        if (path.equals("/clock")) {
            engine.advance((Long) ((Map<?, ?>) new StoredResult(body, null).json()).get("advance_ms"));
            return new Reply();
        }
        boolean ifAbsent = "0".equals(exchange.getRequestHeaders().getFirst("if-match"));
        return engine.handle(exchange.getRequestMethod(), path, body, ifAbsent);
    }
}

package dedup.client;

import java.util.Set;

/** Finds the credential headers that a retry must repeat when there is no caller; see docs/reference/http-idempotency.md. */
final class Credentials {
    private static final Set<String> WORDS = Set.of(
        "account", "auth", "cert", "client-id", "clientid", "consumer", "cookie", "credential", "customer", "email", "identity",
        "jwt", "key", "merchant", "oidc", "org", "password", "principal", "project", "secret", "session", "ssl-client",
        "stripe-context", "tenant", "token", "user");
    private static final Set<String> EXCLUDED_WORDS =
        Set.of("csrf", "idempotency", "nonce", "sec-fetch", "signature", "timestamp", "user-agent", "xsrf");

    private Credentials() {}

    /** Returns the third line of the fingerprint. */
    static String line(IdempotentEndpoint.Request request) {
        StringBuilder line = new StringBuilder(request.first("authorization"));
        request.headers().forEach((name, values) -> {
            if (!isCredential(name)) return;
            values.stream().skip(name.equals("authorization") ? 1 : 0).forEach(value -> line.append("\r" + name + ":" + value));
        });
        return line.toString();
    }

    private static boolean isCredential(String name) {
        String normalized = name.replace('_', '-');
        return WORDS.stream().anyMatch(normalized::contains) && EXCLUDED_WORDS.stream().noneMatch(normalized::contains);
    }
}

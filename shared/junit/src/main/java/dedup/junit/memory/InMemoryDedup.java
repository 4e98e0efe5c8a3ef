package dedup.junit.memory;

import dedup.client.DedupClient;
import dedup.client.StoredResult;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Base64;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.function.Consumer;

/**
 * An in-memory stand-in for the service, for unit tests. It is thread-safe, and each instance has its own keys.
 *
 * <p>It supports checks, claims, results, fingerprints, batches, {@code on_failure} and {@code max_attempts}. Anything
 * else fails the test. A topic that is not declared has the service's defaults and a window of one day.
 *
 * @see AutoConfigureInMemoryDedup
 */
public final class InMemoryDedup {
    /** A client needs a URL, although this one never connects. Nothing can listen on port 0. */
    static final String URL = "http://127.0.0.1:0";

    final Engine engine = new Engine();

    // An error response would not do, because processOnce turns it into a result that a test can overlook.
    private final DedupClient client = connect(DedupClient.of(URL), problem -> {
        throw new AssertionError(problem.get("detail"));
    });

    /** Creates a stand-in without keys. */
    public InMemoryDedup() {}

    /** Returns a real client whose requests this stand-in serves. An unsupported call throws {@link AssertionError}. */
    public DedupClient client() {
        return client;
    }

    /**
     * Declares a topic before its first use, and returns this stand-in.
     *
     * @param policy as for {@link DedupClient#putTopic}, except that {@code window_ms} defaults to one day
     */
    public InMemoryDedup topic(String name, Map<String, ?> policy) {
        Map<String, Object> complete = new LinkedHashMap<>(policy);
        complete.putIfAbsent("window_ms", Policy.DEFAULT.windowMs());
        client.putTopic(name, complete);
        return this;
    }

    /**
     * Moves the stand-in's clock forward, which ends leases and windows. The clock also runs with the real time.
     *
     * @throws IllegalArgumentException if the duration is negative
     */
    public void advance(Duration duration) {
        if (duration.isNegative()) {
            throw new IllegalArgumentException(
                    "the clock cannot go back by " + duration + "; pass a positive duration");
        }
        engine.advance(duration.toMillis());
    }

    /**
     * Resolves the current attempt of an unfinished key, as an operator does with {@code dedup keys resolve}.
     *
     * @param key as the client has sent it, with any prefix from {@code dedup.region}
     * @param group null for the default group
     * @param outcome {@code retry}, {@code succeeded} or {@code failed}
     * @throws IllegalArgumentException if the key has no unfinished record, its lease is active, or an argument is invalid
     */
    public void resolve(String topic, String key, String group, String outcome) {
        resolve(topic, key, group, outcome, null, false);
    }

    /**
     * Like {@link #resolve(String, String, String, String)}, with the options {@code --fence} and {@code --force}.
     *
     * @param fence null for the current attempt; otherwise a repeated call changes nothing, and a call for an earlier attempt throws
     * @param force whether to resolve the key even if the lease of its owner or verifier is active
     */
    public void resolve(String topic, String key, String group, String outcome, String fence, boolean force) {
        sendResolve(
                topic,
                key,
                group,
                new Reply().with("as", outcome).with("fence", fence).with("force", force));
    }

    /**
     * Like {@link #resolve(String, String, String, String)}, with the option {@code --result}.
     *
     * @param result the result that duplicates receive, for example from {@link StoredResult#of}
     */
    public void resolve(String topic, String key, String group, String outcome, StoredResult result) {
        Reply stored = new Reply()
                .with("media_type", result.mediaType())
                .with("status", result.status() == 0 ? null : result.status())
                .with("headers", result.headers())
                .with("body_base64", Base64.getEncoder().encodeToString(result.body()));
        sendResolve(topic, key, group, new Reply().with("as", outcome).with("result", stored));
    }

    private void sendResolve(String topic, String key, String group, Reply request) {
        if (request.get("fence") == null) {
            Reply home = (Reply)
                    callRecords(topic, "lookup", key, group, new Reply()).get("home");
            if (home.get("record") instanceof Reply current) request.with("fence", current.get("fence"));
        }
        callRecords(topic, "resolve", key, group, request.with("reason", "resolved by a test"));
    }

    private Reply callRecords(String topic, String action, String key, String group, Reply request) {
        String path = "/v1/topics/" + URLEncoder.encode(topic, StandardCharsets.UTF_8) + "/records/" + action;
        Reply reply = engine.handle(
                "POST", path, request.with("key", key).with("group", group).bytes(), false);
        if (reply.status() != 200) {
            throw new IllegalArgumentException("cannot resolve the key '" + key + "': " + reply.get("detail"));
        }
        return reply;
    }

    /** Returns a copy of the client that calls this stand-in, and needs no token. */
    DedupClient connect(DedupClient original, Consumer<Reply> onUnsupported) {
        return original.withToken(null).withHttp(new InProcessHttpClient((request, body) -> {
            boolean ifAbsent = request.headers().allValues("if-match").contains("0");
            // The base URL of an application's client may have a path.
            String path = request.uri().getRawPath().replaceFirst("^.*?/v1/", "/v1/");
            Reply reply = engine.handle(request.method(), path, body, ifAbsent);
            reply.problems().stream()
                    .filter(problem -> problem.get("code").equals(Rejection.UNSUPPORTED))
                    .forEach(onUnsupported);
            return reply;
        }));
    }
}

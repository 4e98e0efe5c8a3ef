package dedup.client;

import java.io.Serializable;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import java.util.stream.Stream;

/**
 * Deduplicates POST, PATCH, PUT and DELETE requests by the same rules as {@code dedup proxy}, in any HTTP framework. Instances are
 * immutable and thread-safe. Each character of a header value stands for one byte (Latin-1), as in servlets and the JDK's HTTP server.
 * During an outage, a request gets 503 as quickly as {@link DedupClient#failFast} describes.
 *
 * <p>An exception of the application counts as a 500, even if it is a timeout. An API stores a generic problem for its retries, and a
 * webhook releases the key. {@link NoEffectException}, {@link FailedForGoodException} and {@link #isOutcomeUnknown unknown outcomes} keep
 * their meaning.
 *
 * <p>A webhook delivery without its id gets 400, so pass only the webhook's requests to its endpoint.
 *
 * <p>The application can report that a request had no effect with the response header {@code Dedup-No-Effect: true}. The response is
 * then not stored, and a retry runs even if the topic has {@code on_failure: hold}. The header is removed from every response.
 *
 * <p>Bodies are kept in memory, so limit their size in your server. In this example, {@code customer} is the
 * authenticated caller, which keeps one customer from getting another's response:
 *
 * <pre>{@code
 * IdempotentEndpoint endpoint = IdempotentEndpoint.of(client, "charges", "eu");
 * var request = new IdempotentEndpoint.Request("POST", "/payments", headers, body);
 * IdempotentEndpoint.Response response = endpoint.handle(request, customer, () -> pay(body));
 * }</pre>
 */
public final class IdempotentEndpoint {
    private static final Set<String> METHODS = Set.of("POST", "PATCH", "PUT", "DELETE");
    private static final Set<String> METHODS_REQUIRING_KEY = Set.of("POST", "PATCH");

    private final DedupClient client;
    private final String topic;
    private final String region;
    private final EndpointOptions options;
    private final LegacyLookups legacyLookups;

    /**
     * A buffered request. Header names are converted to lowercase.
     *
     * @param target the path and query, without decoding
     */
    public record Request(String method, String target, Map<String, List<String>> headers, byte[] body) {
        public Request {
            headers = lowercase(headers);
        }

        List<String> all(String name) {
            return headers.getOrDefault(name, List.of());
        }

        String first(String name) {
            return all(name).stream().findFirst().orElse("");
        }

        String path() {
            return target.split("\\?", 2)[0];
        }

        /** Omits the query and headers, which may contain credentials. */
        @Override
        public String toString() {
            return method + " " + path();
        }
    }

    /** A buffered response. Header names are converted to lowercase. */
    public record Response(int status, Map<String, List<String>> headers, byte[] body) implements Serializable {
        public Response {
            headers = lowercase(headers);
        }

        static Response of(StoredResult result) {
            Map<String, List<String>> headers = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
            if (result.mediaType() != null) headers.put("content-type", List.of(result.mediaType()));
            result.headers().forEach((name, value) -> headers.put(name, List.of(value)));
            return new Response(result.status(), headers, result.body());
        }

        StoredResult toResult() {
            Map<String, String> joined = new TreeMap<>();
            headers.forEach((name, values) -> joined.put(name, String.join(", ", values)));
            return new StoredResult(body, joined.remove("content-type"), status, joined);
        }

        Response with(String name, String value) {
            Map<String, List<String>> more = new TreeMap<>(headers);
            more.put(name, List.of(value));
            return new Response(status, more, body);
        }

        Response without(String name) {
            if (!headers.containsKey(name)) return this;
            Map<String, List<String>> fewer = new TreeMap<>(headers);
            fewer.remove(name);
            return new Response(status, fewer, body);
        }

        @Override
        public boolean equals(Object other) {
            return other instanceof Response that && status == that.status && headers.equals(that.headers) && Arrays.equals(body, that.body);
        }

        @Override
        public int hashCode() {
            return Objects.hash(status, headers, Arrays.hashCode(body));
        }
    }

    private IdempotentEndpoint(DedupClient client, String topic, String region, EndpointOptions options) {
        this.client = client;
        this.topic = topic;
        this.region = region;
        this.options = options;
        this.legacyLookups = new LegacyLookups(client, topic);
    }

    /**
     * Creates an endpoint that reads the {@code Idempotency-Key} header and stores its keys in this topic.
     *
     * @param region the prefix of all keys, the same wherever the API runs; null for the topic's {@code default_region}
     */
    public static IdempotentEndpoint of(DedupClient client, String topic, String region) {
        return new IdempotentEndpoint(client.failFast(), topic, region, new EndpointOptions());
    }

    /**
     * Reads the key from this header instead of {@code Idempotency-Key}, and keeps the rules for APIs, which compare bodies.
     *
     * @throws IllegalArgumentException if the endpoint also has a source for webhook delivery ids
     */
    public IdempotentEndpoint idempotencyHeader(String name) {
        return with(copy -> copy.setIdempotencyHeader(name));
    }

    /** Uses the webhook delivery id in this header instead of {@code Idempotency-Key}. For an API, use {@link #idempotencyHeader}. */
    public IdempotentEndpoint keyHeader(String name) {
        return keyParts(List.of(name), List.of(), List.of());
    }

    /** Uses the webhook delivery id at this JSON Pointer (RFC 6901) instead of {@code Idempotency-Key}. */
    public IdempotentEndpoint keyJson(String pointer) {
        return keyParts(List.of(), List.of(pointer), List.of());
    }

    /** Uses the webhook delivery id in this field of a form-encoded body instead of {@code Idempotency-Key}. */
    public IdempotentEndpoint keyForm(String name) {
        return keyParts(List.of(), List.of(), List.of(name));
    }

    /** Uses a webhook delivery id that consists of all these parts. Like the three methods for one part, it replaces earlier choices. */
    public IdempotentEndpoint keyParts(List<String> headers, List<String> jsonPointers, List<String> formFields) {
        KeySource source = new KeySource(headers, jsonPointers, formFields);
        return with(copy -> copy.setKeyParts(source));
    }

    /** Responds with 400 to a POST or PATCH without a key. By default it runs without deduplication. */
    public IdempotentEndpoint requireKey() {
        return with(copy -> copy.required = true);
    }

    /**
     * Lets {@link #handle(Request, Callable)} serve an API on every path. All clients then share the keys, and a retry must have the first
     * request's credentials.
     */
    public IdempotentEndpoint withoutCaller() {
        return with(copy -> copy.withoutCaller = true);
    }

    /** Sets how long a duplicate waits for the first request before it gets 409. The default is 5 seconds. */
    public IdempotentEndpoint waitFor(Duration time) {
        return with(copy -> copy.wait = time);
    }

    /**
     * Replaces the statuses that release an {@code Idempotency-Key}, by default 401, 403, 408, 425 and 429. 307 and 308 always release it. A
     * webhook's key is released by every status but 2xx, except that 502 and 504 are unknown outcomes unless they are listed here.
     */
    public IdempotentEndpoint releaseOn(Collection<Integer> statuses) {
        return with(copy -> copy.releaseOn = Set.copyOf(statuses));
    }

    /**
     * Sets the statuses that the application returns only if a request had no effect. They count like {@code Dedup-No-Effect: true}, and
     * take precedence over {@link #releaseOn}. By default there are none.
     *
     * @throws IllegalArgumentException if a status is not from 300 to 599
     */
    public IdempotentEndpoint noEffectOn(Collection<Integer> statuses) {
        return with(copy -> copy.setNoEffectOn(statuses));
    }

    /**
     * Sets the paths, such as {@code /signup}, on which the caller is ignored, and credentials are compared instead. They must
     * equal the request's undecoded path, apart from one trailing slash.
     *
     * @throws IllegalArgumentException if a path does not start with {@code /}, or has a query
     */
    public IdempotentEndpoint anonymousPaths(Collection<String> paths) {
        return with(copy -> copy.setAnonymousPaths(paths));
    }

    /**
     * For frameworks that turn exceptions into responses. Returns whether this is an {@link OutcomeUnknownException}, an interrupt or a
     * cancellation. If so, throw it from the application instead of returning a status that releases the key.
     */
    public static boolean isOutcomeUnknown(Throwable error) {
        return Failures.isRequestOutcomeUnknown(error);
    }

    /**
     * Returns the application's response, a replay or a problem. Each caller has its own keys. The key completes when the application
     * returns, so begin and commit any transaction inside it.
     *
     * @param caller the authenticated client; if it is null or blank, a request with a key gets 400, except on {@link #anonymousPaths}
     * @throws Exception the application's own exception
     */
    public Response handle(Request request, String caller, Callable<Response> application) throws Exception {
        return withoutReport(admit(request, options.isAnonymous(request) ? null : Objects.requireNonNullElse(caller, ""), application));
    }

    /**
     * Handles a request without a caller, such as a webhook delivery. An API request with a key gets 400, except on {@link #anonymousPaths}
     * or after {@link #withoutCaller}.
     */
    public Response handle(Request request, Callable<Response> application) throws Exception {
        if (!isWebhook() && !options.withoutCaller) return handle(request, null, application);
        return withoutReport(admit(request, null, application));
    }

    private IdempotentEndpoint with(Consumer<EndpointOptions> change) {
        return new IdempotentEndpoint(client, topic, region, options.with(change));
    }

    private static Response withoutReport(Response response) {
        return response == null ? null : response.without(NoEffectHeader.NAME);
    }

    private Response admit(Request request, String caller, Callable<Response> application) throws Exception {
        if (!METHODS.contains(request.method())) return application.call();
        KeySource.Reading reading;
        try {
            reading = options.source.read(request);
        } catch (IllegalArgumentException invalid) {
            return problem(400, "key-invalid", invalid.getMessage(), invalid.getMessage());
        }
        if (reading.key() == null) {
            boolean required = isWebhook() || (options.required && METHODS_REQUIRING_KEY.contains(request.method()));
            if (!required) return application.call();
            return problem(400, "key-missing", "The " + reading.missing() + " is missing", "the " + reading.missing() + " is required");
        }
        if (caller != null && caller.isBlank()) {
            return problem(400, "caller-missing", "The request does not identify its caller", "a request with a key needs a caller; list "
                + "a route that has none, such as a sign-up, in anonymousPaths (dedup.http.anonymous-paths in Spring Boot)");
        }
        Claim claim = claim(request, caller, reading.key());
        Optional<Refusal> earlier;
        try {
            earlier = isWebhook() ? findWithoutQuery(request, caller, reading.key(), claim) : findUnescaped(request, caller, reading.key(), claim);
        } catch (DedupException error) {
            return respond(request, new Processed.Unsettled<>(error.problem(), false));
        }
        return earlier.isPresent() ? respond(request, new Processed.Refused<>(earlier.get())) : run(request, claim, application);
    }

    Claim claim(Request request, String caller, String key) {
        Claim claim = isWebhook() ? Requests.webhookClaim(region, caller, key, request)
            : Requests.claim(region, caller, key, request, options.releaseOn);
        return claim.waitFor(options.wait);
    }

    private boolean isWebhook() {
        return options.source.isWebhook();
    }

    private Optional<Refusal> findUnescaped(Request request, String caller, String key, Claim claim) throws DedupException {
        String unescaped = Requests.key(region, caller, key);
        if (unescaped.equals(claim.key())) return Optional.empty();
        boolean hasCredentials = !Credentials.line(request).isEmpty();
        return legacyLookups.find(unescaped).flatMap(found -> EarlierRecord.reviewUnescaped(found, claim.fingerprint(), hasCredentials));
    }

    private Optional<Refusal> findWithoutQuery(Request request, String caller, String id, Claim claim) throws DedupException {
        String withoutQuery = Requests.webhookKey(region, caller, id, request.method(), request.path());
        if (withoutQuery.equals(claim.key())) return Optional.empty();
        return legacyLookups.find(withoutQuery).flatMap(EarlierRecord::reviewWithoutQuery);
    }

    private Response run(Request request, Claim claim, Callable<Response> application) throws Exception {
        AtomicReference<Response> fromGateway = new AtomicReference<>();
        AtomicReference<Throwable> thrown = new AtomicReference<>();
        Processed<Response> result = client.processOnce(topic, claim, work -> {
            Response response;
            try {
                response = application.call();
            } catch (Exception | Error error) {
                if (!Failures.countsAs500(error)) throw error;
                thrown.set(error);
                response = Response.of(Responses.applicationFailed());
            }
            if (response == null) return null;
            if (hasNoEffect(response)) return response.with(NoEffectHeader.NAME, "true");
            if (!isUnknown(response.status())) return response;
            fromGateway.set(response);
            throw new OutcomeUnknownException("the webhook's response had status " + response.status());
        });
        if (thrown.get() instanceof Exception error) throw error;
        if (thrown.get() instanceof Error error) throw error;
        return fromGateway.get() != null ? fromGateway.get() : respond(request, result);
    }

    private boolean hasNoEffect(Response response) {
        return options.noEffectOn.contains(response.status())
            || response.headers().getOrDefault(NoEffectHeader.NAME, List.of()).stream().anyMatch(NoEffectHeader::isTrue);
    }

    /** Whether a gateway may have sent this status while its backend still works. */
    private boolean isUnknown(int status) {
        return isWebhook() && (status == 502 || status == 504) && !options.releaseOn.contains(status);
    }

    private Response respond(Request request, Processed<Response> result) throws Exception {
        if (result instanceof Processed.Done<Response> done && done.value() != null) return done.value();
        if (result instanceof Processed.Released<Response> released) throw released.error();
        if (result instanceof Processed.Unsettled<Response> unsettled && unsettled.ran()) {
            if (!unsettled.finished()) throw unsettled.error().orElseThrow();
            if (unsettled.value().isPresent()) return unsettled.value().get().with(Responses.ENFORCED, "false");
        }
        if (result instanceof Processed.Refused<Response> refused && refused.refusal() instanceof Refusal.Duplicate duplicate) {
            return replay(request, duplicate);
        }
        return Response.of(Responses.of(result, isWebhook()));
    }

    private Response replay(Request request, Refusal.Duplicate duplicate) {
        Optional<StoredResult> stored = Responses.replay(duplicate, StandardCharsets.ISO_8859_1);
        String acceptEncoding = String.join(",", request.all("accept-encoding"));
        Optional<StoredResult> accepted = stored.flatMap(replay -> ContentEncoding.negotiate(replay, acceptEncoding));
        if (accepted.isPresent()) return Response.of(accepted.get());
        if (isWebhook()) return Response.of(Responses.webhookDuplicate());
        if (stored.isEmpty()) return Response.of(Responses.notKept(duplicate));
        return problem(406, "encoding-not-accepted", "Accept-Encoding does not allow the encoding of the stored response",
            "retry with the first request's Accept-Encoding header");
    }

    private static Response problem(int status, String code, String title, String detail) {
        return Response.of(Responses.problem(status, code, title, detail, Duration.ZERO));
    }

    private static Map<String, List<String>> lowercase(Map<String, List<String>> headers) {
        Map<String, List<String>> sorted = new TreeMap<>();
        headers.forEach((name, values) -> sorted.merge(name.toLowerCase(Locale.ROOT), List.copyOf(values),
            (first, next) -> Stream.concat(first.stream(), next.stream()).toList()));
        return Collections.unmodifiableMap(sorted);
    }
}

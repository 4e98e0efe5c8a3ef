package dedup.client;

import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.function.Supplier;
import java.util.stream.IntStream;

/**
 * A client of the dedup service. It is thread-safe, and each {@code with} method returns a modified copy.
 *
 * <p>The client retries temporary errors until the call's deadline. A call that still fails throws {@link DedupException}, except that
 * {@link #processOnce} and {@link #processEvent} report {@link Processed.Unsettled}.
 *
 * <p>Share one client between threads, because each keeps its connections open until it is garbage collected. An
 * interrupt stops every call except a completion or release, so that the outcome of the work is still recorded.
 *
 * <p>The client retries the completions and releases that it could not deliver in the background, until the process exits. While 10,000
 * completions are unrecorded, it starts no handler, and advises {@link Advice#HOLD}. It also releases up to 10,000 claims whose responses
 * were lost. The keys that are left follow the topic's {@code on_failure}.
 */
public final class DedupClient {
    private final Settings settings;

    private DedupClient(Settings settings) {
        this.settings = settings;
    }

    /**
     * Creates a client.
     *
     * @param urls the service's base URLs, local region first; the others are used while it is unavailable
     * @throws IllegalArgumentException if there is no URL, or one does not start with {@code http://} or {@code https://}
     */
    public static DedupClient of(String... urls) {
        return new DedupClient(Settings.of(List.of(urls)));
    }

    /** Sends this bearer token with each request. */
    public DedupClient withToken(String token) {
        return new DedupClient(settings.with(copy -> copy.tokens = Tokens.fixed(token)));
    }

    /** Gets the bearer token on first use and after each 401. Other calls may wait for the supplier, so give it a timeout. */
    public DedupClient withTokenSupplier(Supplier<String> supplier) {
        return new DedupClient(settings.with(copy -> copy.tokens = Tokens.from(supplier)));
    }

    /** Reads the bearer token from this file on first use, after each 401, and when the last read is 30 seconds old. */
    public DedupClient withTokenFile(Path file) {
        return new DedupClient(settings.with(copy -> copy.tokens = Tokens.from(file)));
    }

    /**
     * Sets the timeouts. The time that a claim waits for another worker is added to both.
     *
     * @param attempt the limit for one HTTP request, 10 seconds by default; at most half of {@code call} is used
     * @param call the limit for a call including its retries, 30 seconds by default; it also applies to web requests
     */
    public DedupClient withTimes(Duration attempt, Duration call) {
        return new DedupClient(settings.with(copy -> {
            copy.timeout = attempt;
            copy.deadline = call;
            copy.deadlineSet = true;
            copy.failsFast = false;
        }));
    }

    /** Sets only the limit for one HTTP request. Unlike after {@link #withTimes}, web requests still fail fast. */
    public DedupClient withTimeout(Duration attempt) {
        return new DedupClient(settings.with(copy -> copy.timeout = attempt));
    }

    /**
     * Returns a client for callers that cannot wait out an outage. Its calls fail within 5 seconds, and within 1 second once the outage is
     * known. Outcomes that it cannot record in that time are sent in the background. {@link IdempotentEndpoint} always fails
     * fast. If {@link #withTimes} has set a deadline, that applies instead, and this method returns the same client.
     */
    public DedupClient failFast() {
        return settings.deadlineSet ? this : new DedupClient(settings.with(copy -> copy.failsFast = true));
    }

    /** Calls the supplier before each HTTP request for the W3C {@code traceparent} header. If it returns null, the header is omitted. */
    public DedupClient withTraceparent(Supplier<String> traceparent) {
        return new DedupClient(settings.with(copy -> copy.traceparent = traceparent));
    }

    /**
     * Adds the messages of a handler's exceptions to the notes of failed attempts, which otherwise have only their types. Operators and the
     * next attempt can read the notes, and a message may contain a secret, such as an API key in a URL.
     */
    public DedupClient storeErrorText() {
        return new DedupClient(settings.with(copy -> copy.storesErrorText = true));
    }

    /** Sends requests with this HTTP client, for example to configure TLS or a proxy. */
    public DedupClient withHttp(HttpClient http) {
        return new DedupClient(settings.with(copy -> copy.http = http));
    }

    /**
     * Claims the key, runs the handler in this thread while renewing the lease, and records the outcome. An exception releases the key,
     * except that {@link FailedForGoodException} completes it as failed. After a timeout, an interrupt, a lost lease or an
     * {@link OutcomeUnknownException}, the lease is left to expire. If the topic has {@code on_failure: hold}, the handler runs again
     * only after {@link NoEffectException}.
     *
     * <p>The lease is not renewed while the thread's interrupt flag is set, so a cancelled handler that hangs does not block its key.
     * {@code CompletableFuture.join} and {@code Lock.lock} hide that flag while they wait.
     *
     * @param group names this consumer, such as "billing". A program that has run without one must pass "default" to keep its keys
     * @param key the message's id. If it is null or looks like a missing id, as {@code order-null} does, the advice is {@code DEAD_LETTER}
     * @throws IllegalArgumentException if the group is null or blank
     */
    public <T> Processed<T> processOnce(String topic, String group, String key, Handler<T> handler) {
        return processOnce(topic, Claim.of(key).group(group), handler);
    }

    /**
     * Like {@link #processOnce(String, String, String, Handler)}, with the options of a claim.
     *
     * @throws IllegalArgumentException if the claim has no {@link Claim#group group}, or has {@link Claim#verifyAfter}
     */
    public <T> Processed<T> processOnce(String topic, Claim claim, Handler<T> handler) {
        if (claim.members.containsKey("verify_after_ms")) {
            throw new IllegalArgumentException("verifyAfter needs a verifier; call processOnce(topic, claim, verifier, handler)");
        }
        return process(topic, claim, null, handler);
    }

    /**
     * Like {@link #processOnce(String, String, String, Handler)}, but a key in doubt needs no operator. Once the key has
     * {@link Claim#verifyAfter settled}, one worker calls the verifier, which finds out whether the work happened. Until then, and if the
     * verifier throws or returns null, the key stays in doubt, and the advice is {@code HOLD}.
     *
     * <p>Unless the topic has {@code on_failure: hold}, nothing is claimed, and the advice is {@code STOP}.
     */
    public <T> Processed<T> processOnce(String topic, String group, String key, Callable<Verified<T>> verifier, Handler<T> handler) {
        return processOnce(topic, Claim.of(key).group(group), verifier, handler);
    }

    /** Like {@link #processOnce(String, String, String, Callable, Handler)}, with the options of a claim. */
    public <T> Processed<T> processOnce(String topic, Claim claim, Callable<Verified<T>> verifier, Handler<T> handler) {
        return process(topic, claim, Objects.requireNonNull(verifier, "verifier"), handler);
    }

    private <T> Processed<T> process(String topic, Claim claim, Callable<Verified<T>> verifier, Handler<T> handler) {
        if (claim.http == null && !claim.hasGroup()) {
            throw new IllegalArgumentException("processOnce needs a group that names this consumer, such as \"billing\". "
                + "A program that has run without one must pass \"default\" to keep its keys.");
        }
        DedupClient client = claim.http == null ? this : failFast();
        return Once.process(client, client.settings, topic, claim, verifier, handler);
    }

    /** Checks a key in one step. A new key is marked as done immediately and returns {@link First}. */
    public CheckDecision check(String topic, Check check) {
        return CheckDecision.read(new Attempts(settings).ask("POST", path(topic, "/checks"), check.write()));
    }

    /** Checks several keys and returns one item per check, in order. An invalid check fails only its own item. */
    public List<Item<CheckDecision>> checkBatch(String topic, List<Check> checks) {
        return Batches.ask(settings, path(topic, "/checks/batch"), checks.stream().map(Question::write).toList(), CheckDecision::read);
    }

    /** Claims a key. After a {@link Grant}, the caller must extend, complete or release the claim; {@link #processOnce} automates this. */
    public ClaimDecision claim(String topic, Claim claim) {
        return claim(topic, claim, false);
    }

    ClaimDecision claim(String topic, Claim claim, boolean forHandler) {
        settings.completions.sendBefore(topic, List.of(claim));
        ClaimRequests requests = claimRequests(topic, forHandler);
        return applyHttpRules(requests, claim, requests.send(claim));
    }

    private static ClaimDecision applyHttpRules(ClaimRequests requests, Claim claim, ClaimDecision decision) {
        if (claim.http == null) return decision;
        Optional<Claim> fallback = decision instanceof Refusal.Mismatch ? claim.legacy() : Optional.empty();
        return claim.http.review(fallback.map(requests::send).orElse(decision), claim.fingerprint());
    }

    /** A claim for a handler waits while this client's own lease on its key is overdue. Other claims always reach the service. */
    private ClaimRequests claimRequests(String topic, boolean forHandler) {
        return new ClaimRequests(settings, path(topic, "/claims"), claim -> forHandler ? settings.backlog.inProgress(topic, claim) : Optional.empty());
    }

    /** Claims several keys and returns one item per claim, in order. Unlike {@link #openClaims}, it does not renew the leases. */
    public List<Item<ClaimDecision>> claimBatch(String topic, List<Claim> claims) {
        return claimBatch(topic, claims, false);
    }

    List<Item<ClaimDecision>> claimBatch(String topic, List<Claim> claims, boolean forHandlers) {
        settings.completions.sendBefore(topic, claims);
        ClaimRequests requests = claimRequests(topic, forHandlers);
        List<Item<ClaimDecision>> items = requests.sendBatch(claims);
        return IntStream.range(0, items.size()).<Item<ClaimDecision>>mapToObj(n -> {
            if (!(items.get(n) instanceof Item.Answered<ClaimDecision> item)) return items.get(n);
            try {
                return new Item.Answered<>(applyHttpRules(requests, claims.get(n), item.answer()));
            } catch (DedupException error) {
                return new Item.Refused<>(error.problem());
            }
        }).toList();
    }

    /**
     * Claims up to 1,000 keys in one request, and renews their leases until the caller completes, releases or closes them. A crash affects
     * every open claim, so on a topic with {@code max_attempts} or a hold, use {@link #processOnce} for handlers that run one after another.
     */
    public OpenClaims openClaims(String topic, List<Claim> claims) {
        return OpenClaims.ofBatch(this, settings, topic, List.copyOf(claims));
    }

    /**
     * For frameworks that run handlers. Like {@link #openClaims} for one key, which it verifies as
     * {@link #processOnce(String, Claim, Callable, Handler)} does. After a grant, check {@link OpenClaims#happened} before doing the work.
     */
    public <T> OpenClaims openClaim(String topic, Claim claim, Handler<Verified<T>> verifier) {
        return OpenClaims.ofVerified(this, settings, topic, claim, Objects.requireNonNull(verifier, "verifier"));
    }

    /**
     * Waits, up to the deadline of a call, for the completions that {@link OpenClaims#completeInBackground} has queued in this client and
     * its copies. Returns how many are still unrecorded. Call it before the process exits.
     */
    public int flushCompletions() {
        return settings.completions.flush(settings.deadline);
    }

    /**
     * Completes a claim as succeeded.
     *
     * @param result what duplicates receive, or null
     * @throws LeaseLostException if the claim token no longer owns the key
     */
    public Settled complete(String claimToken, StoredResult result) {
        return end(new End.Complete(claimToken, result, false));
    }

    /**
     * Completes a claim as permanently failed. Duplicates get the outcome {@code failed}.
     *
     * @param result what duplicates receive, or null
     * @throws LeaseLostException if the claim token no longer owns the key
     */
    public Settled fail(String claimToken, StoredResult result) {
        return end(new End.Complete(claimToken, result, true));
    }

    /**
     * Releases a claim as a failure, to which the topic's {@code on_failure} applies. The next attempt gets the note, which may be null.
     */
    public Settled release(String claimToken, String note) {
        return release(claimToken, note, ReleaseKind.FAILED);
    }

    /** Releases a claim. The kind reports whether the handler ran and whether it may have had an effect. */
    public Settled release(String claimToken, String note, ReleaseKind kind) {
        return onlyResult(Ends.single(settings).release(List.of(new End.Release(claimToken, note)), kind, settings.deadline));
    }

    /**
     * Extends a claim's lease.
     *
     * @param lease the new lease, counted from now; null for the topic's lease
     * @param note shown to the next owner if this one crashes, or null
     * @throws LeaseLostException if the claim token no longer owns the key
     */
    public Settled extend(String claimToken, Duration lease, String note) {
        return end(new End.Extend(claimToken, lease, note));
    }

    /**
     * Completes, releases or extends several claims and returns one item per element, in order. All elements must have the same type.
     * Unlike the single calls, it does not retry without a rejected result or note.
     */
    public <E extends End> List<Item<Settled>> endBatch(List<E> ends) {
        if (ends.isEmpty()) return List.of();
        return Batches.ask(settings, Ends.path(ends.get(0)) + "/batch", ends.stream().map(End::write).toList(), Settled::read);
    }

    /** Returns a key's record in each storage tier, as parsed JSON, without claiming it. A null group means the default group. */
    public Map<String, Object> lookup(String topic, String key, String group) {
        return new Attempts(settings, key, Duration.ZERO).ask("POST", path(topic, "/records/lookup"), Fields.write("key", key, "group", group));
    }

    /**
     * Returns when an operator last forgot each of up to 1,000 keys, for comparison with the rows of an inbox table.
     *
     * @param group null for the default group
     */
    public List<Optional<Instant>> lastForgotten(String topic, List<String> keys, String group) {
        Map<String, Object> request = Fields.write("keys", keys, "group", group);
        List<?> results = new Fields(new Attempts(settings).ask("POST", path(topic, "/records/last-forgotten"), request)).list("results");
        if (results.size() != keys.size()) throw new DedupException(Correlation.WRONG_RESPONSE);
        return results.stream().map(result -> Fields.of(result).time("forgotten_at")).toList();
    }

    /** Returns a topic's policy as parsed JSON. */
    public Map<String, Object> getTopic(String topic) {
        return new Attempts(settings).ask("GET", path(topic, ""), null);
    }

    /**
     * Creates a topic or replaces its policy, such as {@code Map.of("window_ms", 86_400_000)}. Omitted fields get their defaults.
     * The call fails with the code {@code hold-omitted} if the topic has {@code on_failure: hold} and the policy omits that field, or with
     * {@code unfinished-claims} if the change would free held keys.
     */
    public Map<String, Object> putTopic(String topic, Map<String, Object> policy) {
        return new Attempts(settings).ask("PUT", path(topic, ""), new LinkedHashMap<>(policy));
    }

    /** Creates a topic, and never changes one. Returns false if it exists, which includes a retry after a lost response. */
    public boolean createTopic(String topic, Map<String, Object> policy) {
        try {
            new Attempts(settings).ifAbsent().ask("PUT", path(topic, ""), new LinkedHashMap<>(policy));
            return true;
        } catch (DedupException error) {
            if (error.problem().status() == 412) return false;
            throw error;
        }
    }

    /**
     * Issues idempotency keys for a topic that has the policy {@code keys: issued}.
     *
     * @param lifetime the time within which a key must be used; null for the topic's {@code token_lifetime_ms}
     * @param region the keys' prefix; null for the topic's {@code pinned_region}, or else the serving region's first prefix
     */
    public List<IssuedKey> issueKeys(String topic, int count, Duration lifetime, String region) {
        Map<String, Object> asked = Fields.write("count", count, "lifetime_ms", Fields.ms(lifetime), "region", region);
        Map<String, Object> answer = new Attempts(settings).ask("POST", path(topic, "/tokens"), asked);
        return new Fields(answer).list("tokens").stream().map(IssuedKey::read).toList();
    }

    /**
     * Generates unique ids, which increase within a region. Each id is a valid key.
     *
     * @param region the ids' prefix; null for the serving region's first prefix
     */
    public List<String> newIds(int count, String region) {
        Map<String, Object> answer = new Attempts(settings).ask("POST", "/v1/ids", Fields.write("count", count, "region", region));
        return new Fields(answer).list("ids").stream().map(String::valueOf).toList();
    }

    /**
     * Applies an event and, if the verdict is {@code applied}, runs the handler as {@link #processOnce} does. If the handler fails, the
     * entity keeps its new state, and a redelivery runs the handler again.
     *
     * @param onCorrection gets each compensation and each effect of a late event, before the message may leave the broker. That also
     *     happens for a duplicate. If it throws, the advice is {@code HOLD}, or {@code DEAD_LETTER} for {@link FailedForGoodException}
     */
    public <T> ProcessedEvent<T> processEvent(String machine, Event event, Event.Handler<T> handler, Correction.Handler onCorrection) {
        return new Events(settings, machine, machinePath(machine, "/events"), event).process(handler, onCorrection);
    }

    /** The same for a machine without compensations or event-time order. If a correction is needed, the advice is {@code STOP}. */
    public <T> ProcessedEvent<T> processEvent(String machine, Event event, Event.Handler<T> handler) {
        return processEvent(machine, event, handler, null);
    }

    /** Applies an event to its entity once, if the machine allows it in the entity's state. If work follows, use {@link #processEvent}. */
    public EventAnswer event(String machine, Event event) {
        return EventAnswer.read(new Attempts(settings).ask("POST", machinePath(machine, "/events"), event.write()));
    }

    /** Applies several events and returns one item per event, in order. Events of the same entity are processed in list order. */
    public List<Item<EventAnswer>> eventBatch(String machine, List<Event> events) {
        return Batches.ask(settings, machinePath(machine, "/events/batch"), events.stream().map(Event::write).toList(), EventAnswer::read);
    }

    /** Returns an entity's state, version and recent events as parsed JSON. */
    public Map<String, Object> lookupEntity(String machine, String entity) {
        return new Attempts(settings).ask("POST", machinePath(machine, "/entities/lookup"), Map.of("entity", entity));
    }

    /** Returns a state machine's definition as parsed JSON. */
    public Map<String, Object> getMachine(String machine) {
        return new Attempts(settings).ask("GET", machinePath(machine, ""), null);
    }

    /** Creates or replaces a state machine. The definition needs {@code initial}, {@code transitions} and {@code window_ms}. */
    public Map<String, Object> putMachine(String machine, Map<String, Object> definition) {
        return new Attempts(settings).ask("PUT", machinePath(machine, ""), definition);
    }

    private Settled end(End end) {
        return onlyResult(Ends.single(settings).send(List.of(end), settings.deadline));
    }

    private static Settled onlyResult(List<Item<Settled>> items) {
        return items.get(0).either(settled -> settled, problem -> {
            throw DedupException.of(problem);
        });
    }

    private static String path(String topic, String call) {
        return path("topics", topic, call);
    }

    private static String machinePath(String machine, String call) {
        return path("machines", machine, call);
    }

    private static String path(String kind, String name, String call) {
        // A URL swallows such segments, and the call would land elsewhere.
        if (name.matches("|\\.|\\.\\.")) throw new IllegalArgumentException("'" + name + "' is not a valid name for " + kind);
        return "/v1/" + kind + "/" + URLEncoder.encode(name, StandardCharsets.UTF_8).replace("+", "%20") + call;
    }
}

package dedup.relay;

import dedup.client.Check;
import dedup.client.CheckDecision;
import dedup.client.DedupClient;
import dedup.client.DedupException;
import dedup.client.Item;
import dedup.client.Problem;
import dedup.client.Refusal;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.IntFunction;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Checks batches of records with the dedup service, and turns each verdict into an {@link Action}. Thread-safe. */
final class Checker {
    private static final Logger LOG = LoggerFactory.getLogger(Checker.class);
    private static final Duration ATTEMPT_TIMEOUT = Duration.ofSeconds(5);
    /** After this, undecided records return to their partition's queue, and the wait is logged. */
    private static final Duration CALL_TIMEOUT = Duration.ofSeconds(10);

    private final Options options;
    private final DedupClient client;
    private final RateLimitedLog waitLog = new RateLimitedLog(LOG);
    private volatile boolean needsPrefix;
    private volatile boolean needsHome;

    /** @param token the bearer token, unless there is a token file; null or empty for none */
    Checker(Options options, String token) {
        this.options = options;
        DedupClient anonymous =
                DedupClient.of(options.urls.toArray(String[]::new)).withTimes(ATTEMPT_TIMEOUT, CALL_TIMEOUT);
        if (options.tokenFile != null) {
            this.client = anonymous.withTokenFile(options.tokenFile);
            return;
        }
        // The HTTP client would quote an invalid token in its error.
        if (token != null && !token.matches("[!-~]*")) {
            throw new IllegalArgumentException("DEDUP_TOKEN must be printable ASCII, without spaces or line breaks");
        }
        this.client = token == null || token.isEmpty() ? anonymous : anonymous.withToken(token);
    }

    /** Reads the dedup topic's policy. Throws {@link DedupException} during an outage. */
    void inspectTopic() {
        Map<String, Object> policy;
        try {
            policy = client.getTopic(options.topic);
        } catch (DedupException error) {
            if (error.problem().code().equals("token-unavailable")) {
                throw new FatalException(
                        "Check --token-file: %s.", error.problem().detail());
            }
            throw error.problem().mayRepeat() ? error : rejected(error.problem());
        }
        needsPrefix = policy.get("default_region") == null && policy.get("pinned_region") == null;
        if ("observe".equals(policy.get("mode"))) {
            LOG.warn("The dedup topic {} is in observe mode, so duplicates are forwarded too", options.topic);
        }
        needsHome = "strong".equals(policy.get("consistency"));
        if (!needsHome) {
            LOG.warn("The dedup topic {} is not strongly consistent, so a key can be forwarded twice", options.topic);
        }
    }

    /**
     * Reads a home's clock by looking up the key of one of these records, which changes nothing. Call it from one thread
     * at a time.
     *
     * @return nothing during an outage that would delay the check too, or else {@link HomeTime#UNKNOWN} if it fails
     */
    Optional<HomeTime> readClock(List<Pending> records) {
        for (Pending pending :
                records.stream().filter(each -> each.key() != null).toList()) {
            try {
                Map<String, Object> found = client.lookup(options.topic, pending.key(), options.group());
                Object time = found.get("home") instanceof Map<?, ?> home ? home.get("at") : null;
                return Optional.of(HomeTime.parse(found.get("home_region"), time));
            } catch (DedupException error) {
                // The record's check reports any other error.
                if (isTemporary(error.problem())) {
                    waitLog.warn("Waiting at {}: {}", pending.origin(), describe(error.problem()));
                    return needsHome ? Optional.empty() : Optional.of(HomeTime.UNKNOWN);
                }
            }
        }
        return Optional.of(HomeTime.UNKNOWN);
    }

    /** Returns one action per record, in order. Throws {@link FatalException} for a configuration error. */
    List<Action> check(List<Pending> records, RequestIds ids, IntFunction<EarlierChecks> earlier) {
        List<Check> checks = new ArrayList<>(records.size());
        for (Pending pending : records) {
            if (pending.key() != null) {
                String id =
                        ids.of(pending.record().partition(), pending.record().offset());
                checks.add(Check.of(pending.key()).group(options.group()).requestId(id));
            }
        }
        AtomicInteger requests = new AtomicInteger();
        Iterator<Item<CheckDecision>> results = call(checks, requests).iterator();
        List<Action> actions = new ArrayList<>(records.size());
        for (Pending pending : records) {
            EarlierChecks before = earlier.apply(pending.record().partition());
            if (requests.get() > 1) {
                // The client has retried, so this call's first request is an earlier check too.
                before = before.extendTo(pending.record().offset() + 1);
            }
            actions.add(
                    pending.key() == null
                            ? Action.unusableKey(pending.keyError())
                            : decide(pending, results.next(), before));
        }
        return actions;
    }

    /** The service gives equal keys in one request the same problem, so the client's retries keep their order. */
    private List<Item<CheckDecision>> call(List<Check> checks, AtomicInteger requests) {
        // The client calls this supplier before each HTTP request.
        DedupClient counted = client.withTraceparent(() -> {
            requests.incrementAndGet();
            return null;
        });
        try {
            return checks.isEmpty() ? List.of() : counted.checkBatch(options.topic, checks);
        } catch (DedupException error) {
            if (!isTemporary(error.problem())) {
                throw rejected(error.problem());
            }
            return Collections.nCopies(checks.size(), new Item.Refused<>(error.problem()));
        }
    }

    private Action decide(Pending pending, Item<CheckDecision> result, EarlierChecks earlier) {
        if (result instanceof Item.Answered<CheckDecision> answered) {
            return answered.answer() instanceof Refusal refusal ? decide(pending, refusal, earlier) : Action.FORWARD;
        }
        Problem problem = ((Item.Refused<CheckDecision>) result).problem();
        if (isTemporary(problem)) {
            return Action.waitFor(describe(problem));
        }
        boolean invalidKey = problem.code().equals("invalid-field")
                && "/key".equals(problem.raw().get("pointer"));
        if (problem.code().equals("unknown-region")
                || (invalidKey && needsPrefix && pending.key().indexOf(':') < 1)) {
            throw new FatalException(
                    "The key of %s has no known region prefix (%s). Pass a valid --region, or use a dedup topic with a pinned_region.",
                    pending.origin(), problem.detail());
        }
        if (invalidKey || problem.code().equals("token-unknown")) {
            return Action.unusableKey(problem.detail());
        }
        throw rejected(problem);
    }

    private Action decide(Pending pending, Refusal refusal, EarlierChecks earlier) {
        if (!(refusal instanceof Refusal.Duplicate)) {
            return switch (refusal.advice()) {
                case DEAD_LETTER -> Action.deadLetter(refusal.verdict(), "the service returned " + refusal.verdict());
                default -> Action.waitFor("its key is " + refusal.verdict());
            };
        }
        if (!"cold".equals(refusal.raw().get("tier"))
                || !earlier.mayHaveStored(pending.record().offset(), firstSeenBy(refusal))) {
            return Action.DROP;
        }
        return options.deadLetterArchived
                ? Action.deadLetter("archived", "the key is archived, so the target may or may not have it")
                : Action.stop(
                        ("The key of %s is archived, and the relay may have checked this record before without writing it. "
                                        + "Restart with --dead-letter-archived to send such records to %s, and then "
                                        + "look for each one in the target.")
                                .formatted(pending.origin(), options.deadLetter));
    }

    private static HomeTime firstSeenBy(Refusal archived) {
        Object time = archived.raw().get("first_seen_between") instanceof List<?> range && range.size() == 2
                ? range.get(1)
                : null;
        return HomeTime.parse(archived.raw().get("home_region"), time);
    }

    private static String describe(Problem problem) {
        return problem.code() + ": " + problem.detail();
    }

    /** The token in a file has worked at startup, so a 401 means that it has expired and awaits its replacement. */
    private boolean isTemporary(Problem problem) {
        return problem.mayRepeat() || (problem.status() == 401 && options.tokenFile != null);
    }

    private FatalException rejected(Problem problem) {
        String remedy = switch (problem.status()) {
            case 401, 403 ->
                "Check %s and its access to the topic."
                        .formatted(options.tokenFile == null ? "DEDUP_TOKEN" : "--token-file");
            case 404 -> "Check --url, and create the topic with `dedup topics create`.";
            case 413 -> "Lower --batch-size.";
            default -> "Check --url, --topic and --group.";
        };
        return new FatalException(
                "The dedup service rejected a request for the topic %s (%s: %s). %s",
                options.topic, problem.code(), problem.detail(), remedy);
    }
}

package dedup.client;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.IdentityHashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.stream.IntStream;
import java.util.stream.Stream;

/** Sends completions, releases and extensions. A result or note that the service rejects never keeps a claim open. */
final class Ends {
    /** The highest {@code limits.result_bytes}. Uploading a larger result would only delay the completion. */
    private static final int RESULT_BYTES_MAX = 1 << 20;
    /** A server may reject a larger upload by closing the connection, which looks like an outage. */
    static final int UPLOAD_BYTES_SAFE = 64 << 10;

    private static final String CLIENT_ERROR = "client-error";
    private static final System.Logger LOG = System.getLogger("dedup.client");

    private final Settings settings;
    private final boolean batch;
    /** Whether a request tries each URL only once. */
    private final boolean oneRound;

    private Ends(Settings settings, boolean batch, boolean oneRound) {
        this.settings = settings;
        this.batch = batch;
        this.oneRound = oneRound;
    }

    /** Takes lists of one element. */
    static Ends single(Settings settings) {
        return new Ends(settings, false, false);
    }

    static Ends batch(Settings settings) {
        return new Ends(settings, true, false);
    }

    /** For calls that no web request waits for. */
    Ends patient() {
        return new Ends(settings.patient(), batch, oneRound);
    }

    static String path(End end) {
        return "/v1/claims/" + end.getClass().getSimpleName().toLowerCase(Locale.ROOT);
    }

    static List<Problem> problems(List<Item<Settled>> items) {
        return items.stream()
                .flatMap(item -> item.<Stream<Problem>>either(settled -> Stream.empty(), Stream::of))
                .toList();
    }

    /** Returns one item per element, even if the whole request fails. All elements have the same type. */
    List<Item<Settled>> send(List<? extends End> ends, Duration deadline) {
        return send(ends, end -> Map.of(), deadline);
    }

    /** Like {@link #send}, for releases of one kind. */
    List<Item<Settled>> release(List<End.Release> releases, ReleaseKind kind, Duration deadline) {
        return send(releases, end -> kind.write(), deadline);
    }

    /** Turns a verification into the next attempt. */
    Item<Settled> notHappened(End.Extend extension) {
        return send(List.of(extension), end -> Map.of("not_happened", true), settings.deadline)
                .get(0);
    }

    /** Releases grants that never reached the caller. */
    List<Item<Settled>> abandon(List<Grant> grants) {
        List<End.Release> releases = grants.stream()
                .map(grant -> new End.Release(grant.claimToken(), null))
                .toList();
        return releaseEventually(releases, ReleaseKind.NOT_STARTED);
    }

    private List<Item<Settled>> send(
            List<? extends End> ends, Function<End, Map<String, Object>> extraFields, Duration deadline) {
        List<End> sent = ends.stream().map(Ends::withoutOversizedResult).toList();
        boolean large = sent.stream().mapToLong(Ends::payloadSize).sum() > UPLOAD_BYTES_SAFE;
        Duration attempt = large ? deadline.dividedBy(2) : deadline;
        List<Item<Settled>> items = request(sent, extraFields, attempt);

        List<Integer> rejected = indexes(items, problem -> mayBeCausedByPayload(problem, large)).stream()
                .filter(index -> !sent.get(index).equals(withoutPayload(sent.get(index))))
                .toList();
        if (rejected.isEmpty()) return items;
        String code = items.get(rejected.get(0)).either(settled -> "", Problem::code);
        LOG.log(Level.WARNING, "a result or note was not accepted ({0}); repeating the call without it", code);
        List<Item<Settled>> repeated = request(
                rejected.stream().map(sent::get).map(Ends::withoutPayload).toList(), extraFields, attempt);
        return replace(items, rejected, repeated);
    }

    /**
     * Like {@link #send}, but goes on in the background after an outage or a 401, so that the work is not repeated.
     *
     * @param receipts inbox receipts by claim token
     */
    List<Item<Settled>> complete(
            List<Completion> completions, Map<String, String> receipts, Lease lease, Duration deadline) {
        Function<End, Map<String, Object>> receipt =
                end -> Fields.write("inbox_receipt", receipts.get(end.claimToken()));
        List<Item<Settled>> items =
                send(completions.stream().map(Completion::request).toList(), receipt, deadline);
        for (int index = 0; index < items.size(); index++) {
            if (!(items.get(index) instanceof Item.Refused<Settled> refused)) continue;
            Completion completion = completions.get(index);
            completion.logUnrecorded(refused.problem());
            if (refused.problem().isTemporary()) {
                Runnable unblock = settings.backlog.hold(completion.topic(), completion.claim(), lease::isOverdue);
                retryLater(
                        completion.request(), receipt.apply(completion.request()), completion::logUnrecorded, unblock);
            }
        }
        return items;
    }

    /** Like {@link #release}, but goes on in the background, because an expired lease can leave the key in doubt. */
    List<Item<Settled>> releaseEventually(List<End.Release> releases, ReleaseKind kind) {
        List<Item<Settled>> items = release(releases, kind, Once.RELEASE_MAX);
        indexes(items, Problem::isTemporary)
                .forEach(index -> retryLater(releases.get(index), kind.write(), Ends::logUnreleased, () -> {}));
        return items;
    }

    private void retryLater(End end, Map<String, Object> fields, Consumer<Problem> onRejection, Runnable onSettled) {
        settings.backlog.add(
                new Backlog.Entry(settings.patient(), withoutOversizedResult(end), fields, onRejection, onSettled));
    }

    private static void logUnreleased(Problem problem) {
        if (problem.advice() != Advice.ACK)
            LOG.log(Level.WARNING, "the service rejected a release: {0}", problem.code());
    }

    /** Tries each URL once with entries that fit into one request. Returns one item per entry. */
    static List<Item<Settled>> resend(List<Backlog.Entry> entries) {
        if (entries.size() == 1) return List.of(resendAlone(entries.get(0)));
        Settings settings = entries.get(0).settings();
        Map<End, Map<String, Object>> fields = new IdentityHashMap<>();
        entries.forEach(entry -> fields.put(entry.end(), entry.fields()));
        List<Item<Settled>> items = new Ends(settings, true, true)
                .request(entries.stream().map(Backlog.Entry::end).toList(), fields::get, roundTime(settings));
        // One unusable result can fail the whole request, and must not cost the others theirs.
        List<Integer> suspects = indexes(items, problem -> mayBeCausedByPayload(problem, false));
        return replace(
                items,
                suspects,
                suspects.stream().map(entries::get).map(Ends::resendAlone).toList());
    }

    private static Item<Settled> resendAlone(Backlog.Entry entry) {
        Ends once = new Ends(entry.settings(), false, true);
        Duration time = roundTime(entry.settings());
        List<End> ends = List.of(entry.end());
        Item<Settled> item = once.request(ends, end -> entry.fields(), time).get(0);
        boolean large = payloadSize(entry.end()) > UPLOAD_BYTES_SAFE;
        if (!item.either(settled -> false, problem -> mayBeCausedByPayload(problem, large))) return item;
        // An outage can look the same, so drop the payload only while a request without one reaches the service.
        End probe = new End.Extend(entry.end().claimToken(), null, null);
        Item<Settled> probed = once.send(List.of(probe), time).get(0);
        if (probed.either(settled -> false, Problem::isTemporary)) return probed;
        return single(entry.settings()).send(ends, end -> entry.fields(), time).get(0);
    }

    /** Gives every URL its full timeout. */
    private static Duration roundTime(Settings settings) {
        return settings.timeout.multipliedBy(2L * settings.urls.size());
    }

    private List<Item<Settled>> request(
            List<End> ends, Function<End, Map<String, Object>> extraFields, Duration deadline) {
        if (ends.isEmpty()) return List.of();
        Attempts attempts = new Attempts(settings.with(copy -> copy.deadline = deadline));
        if (oneRound) attempts.oneRound();
        String path = path(ends.get(0));
        try {
            List<Map<String, Object>> bodies =
                    ends.stream().map(end -> write(end, extraFields.apply(end))).toList();
            if (batch) return Batches.ask(attempts, path + "/batch", bodies, _ -> Optional.empty(), Settled::read);
            return List.of(new Item.Answered<>(Settled.read(attempts.ask("POST", path, bodies.get(0)))));
        } catch (RuntimeException error) {
            Problem problem = error instanceof DedupException call
                    ? call.problem()
                    : Problem.local(CLIENT_ERROR, Notes.of(error, true));
            return ends.stream()
                    .<Item<Settled>>map(end -> new Item.Refused<>(problem))
                    .toList();
        }
    }

    private static Map<String, Object> write(End end, Map<String, Object> extraFields) {
        Map<String, Object> body = new LinkedHashMap<>(end.write());
        body.putAll(extraFields);
        return body;
    }

    private static List<Item<Settled>> replace(
            List<Item<Settled>> items, List<Integer> indexes, List<Item<Settled>> replacements) {
        List<Item<Settled>> replaced = new ArrayList<>(items);
        for (int position = 0; position < indexes.size(); position++) {
            replaced.set(indexes.get(position), replacements.get(position));
        }
        return replaced;
    }

    private static List<Integer> indexes(List<Item<Settled>> items, Predicate<Problem> selected) {
        return IntStream.range(0, items.size())
                .filter(index -> items.get(index).either(settled -> false, selected::test))
                .boxed()
                .toList();
    }

    private static boolean mayBeCausedByPayload(Problem problem, boolean large) {
        if (problem.endsClaim() || problem.isUnauthenticated() || problem.status() == 404) return false;
        return large && problem.applied()
                || problem.advice() == Advice.STOP
                || problem.code().equals(CLIENT_ERROR);
    }

    private static End withoutOversizedResult(End end) {
        if (payloadSize(end) <= RESULT_BYTES_MAX) return end;
        LOG.log(Level.WARNING, "a result or note is too large and is not stored");
        return withoutPayload(end);
    }

    private static End withoutPayload(End end) {
        if (end instanceof End.Complete complete) {
            return new End.Complete(complete.claimToken(), null, complete.failed());
        }
        if (end instanceof End.Extend extend) return new End.Extend(extend.claimToken(), extend.lease(), null);
        return new End.Release(((End.Release) end).claimToken(), null);
    }

    static long payloadSize(End end) {
        if (end instanceof End.Complete complete) {
            StoredResult result = complete.result();
            if (result == null) return 0;
            return result.body().length
                    + result.headers().values().stream().mapToLong(Ends::length).sum();
        }
        return length(end instanceof End.Extend extend ? extend.note() : ((End.Release) end).note());
    }

    private static long length(String text) {
        return text == null ? 0 : text.length();
    }
}

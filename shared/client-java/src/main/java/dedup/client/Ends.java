package dedup.client;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.Semaphore;
import java.util.function.Consumer;
import java.util.function.Predicate;
import java.util.stream.IntStream;
import java.util.stream.Stream;

/** Sends completions, releases and extensions. A result or note that the service rejects never keeps a claim open. */
final class Ends {
    /** The highest {@code limits.result_bytes}. Uploading a larger result would only delay the completion. */
    private static final int RESULT_BYTES_MAX = 1 << 20;
    /** A server may reject a larger upload by closing the connection, which looks like an outage. */
    private static final int UPLOAD_BYTES_SAFE = 64 << 10;

    private static final String CLIENT_ERROR = "client-error";
    private static final Duration BACKGROUND_TIME_MAX = Duration.ofMinutes(10);
    private static final Semaphore BACKGROUND_THREADS = new Semaphore(256);
    private static final System.Logger LOG = System.getLogger("dedup.client");

    private final Settings settings;
    private final boolean batch;
    /** Inbox receipts by claim token. */
    private final Map<String, String> receipts;

    private Ends(Settings settings, boolean batch, Map<String, String> receipts) {
        this.receipts = receipts;
        this.settings = settings;
        this.batch = batch;
    }

    /** Takes lists of one element. */
    static Ends single(Settings settings) {
        return new Ends(settings, false, Map.of());
    }

    static Ends batch(Settings settings) {
        return new Ends(settings, true, Map.of());
    }

    Ends withReceipts(Map<String, String> byToken) {
        return new Ends(settings, batch, byToken);
    }

    /** For calls that no web request waits for. */
    Ends patient() {
        return new Ends(settings.patient(), batch, receipts);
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
        return send(ends, Map.of(), deadline);
    }

    /** Like {@link #send}, for releases of one kind. */
    List<Item<Settled>> release(List<End.Release> releases, ReleaseKind kind, Duration deadline) {
        return send(releases, kind.write(), deadline);
    }

    /** Releases grants that never reached the caller. */
    List<Item<Settled>> abandon(List<Grant> grants) {
        List<End.Release> releases = grants.stream()
                .map(grant -> new End.Release(grant.claimToken(), null))
                .toList();
        return releaseEventually(releases, ReleaseKind.NOT_STARTED);
    }

    private List<Item<Settled>> send(List<? extends End> ends, Map<String, Object> extraFields, Duration deadline) {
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

    /** Like {@link #send}, but goes on in the background after an outage or a 401, so that the work is not repeated. */
    List<Item<Settled>> complete(List<Completion> completions, Duration deadline) {
        List<Item<Settled>> items = sendAndLog(completions, deadline, true);
        retryInBackground(
                "completion", completions, items, rest -> patient().sendAndLog(rest, BACKGROUND_TIME_MAX, false));
        return items;
    }

    private List<Item<Settled>> sendAndLog(List<Completion> completions, Duration deadline, boolean mayRetry) {
        List<End.Complete> requests =
                completions.stream().map(Completion::request).toList();
        List<Item<Settled>> items = send(requests, deadline);
        for (int index = 0; index < items.size(); index++) {
            if (items.get(index) instanceof Item.Refused<Settled> refused) {
                completions.get(index).logUnrecorded(refused.problem(), mayRetry);
            }
        }
        return items;
    }

    /** Like {@link #release}, but goes on in the background, because an expired lease can leave the key in doubt. */
    List<Item<Settled>> releaseEventually(List<End.Release> releases, ReleaseKind kind) {
        List<Item<Settled>> items = release(releases, kind, Once.RELEASE_MAX);
        retryInBackground(
                "release", releases, items, rest -> logUnreleased(patient().release(rest, kind, BACKGROUND_TIME_MAX)));
        return items;
    }

    private static <E> void retryInBackground(
            String subject, List<E> sent, List<Item<Settled>> items, Consumer<List<E>> retry) {
        List<E> unrecorded =
                indexes(items, Problem::isTemporary).stream().map(sent::get).toList();
        if (unrecorded.isEmpty() || !BACKGROUND_THREADS.tryAcquire()) return;
        Once.inBackground("dedup-" + subject, () -> {
            try {
                retry.accept(unrecorded);
            } finally {
                BACKGROUND_THREADS.release();
            }
        });
    }

    private static void logUnreleased(List<Item<Settled>> releases) {
        problems(releases).stream()
                .filter(problem -> problem.advice() != Advice.ACK)
                .findAny()
                .ifPresent(problem -> LOG.log(Level.WARNING, "gave up on a release: {0}", problem.code()));
    }

    private List<Item<Settled>> request(List<End> ends, Map<String, Object> extraFields, Duration deadline) {
        if (ends.isEmpty()) return List.of();
        Settings limited = settings.with(copy -> copy.deadline = deadline);
        String path = path(ends.get(0));
        try {
            List<Map<String, Object>> bodies =
                    ends.stream().map(end -> write(end, extraFields)).toList();
            if (batch) return Batches.ask(limited, path + "/batch", bodies, Settled::read);
            return List.of(new Item.Answered<>(Settled.read(new Attempts(limited).ask("POST", path, bodies.get(0)))));
        } catch (RuntimeException error) {
            Problem problem = error instanceof DedupException call
                    ? call.problem()
                    : Problem.local(CLIENT_ERROR, Failures.note(error));
            return ends.stream()
                    .<Item<Settled>>map(end -> new Item.Refused<>(problem))
                    .toList();
        }
    }

    private Map<String, Object> write(End end, Map<String, Object> extraFields) {
        Map<String, Object> body = new LinkedHashMap<>(end.write());
        body.putAll(extraFields);
        if (end instanceof End.Complete complete && !complete.failed() && !receipts.isEmpty()) {
            body.compute("inbox_receipt", (name, absent) -> receipts.get(complete.claimToken()));
        }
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
        if (problem.endsClaim() || problem.isUnauthenticated()) return false;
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

    private static long payloadSize(End end) {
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

package dedup.client;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Deque;
import java.util.Iterator;
import java.util.LinkedList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import java.util.stream.Stream;

/**
 * The completions and releases that an outage or a 401 has delayed. One thread retries them in batches until the
 * service records or rejects them, because giving up would repeat finished work or leave a key in doubt.
 * It also decides which claims must wait for this client's own work.
 */
final class Backlog {
    private static final int COMPLETIONS_MAX = 10_000;
    private static final int BATCH_ITEMS_MAX = 1_000;
    private static final long PAUSE_MS_MIN = 100;
    private static final long PAUSE_MS_MAX = 2_000;

    /**
     * @param fields the request's fields besides those of {@code end}
     * @param onRejection reports a problem that no retry can solve
     * @param onSettled runs once the service has recorded or rejected the entry
     */
    record Entry(
            Settings settings, End end, Map<String, Object> fields, Consumer<Problem> onRejection, Runnable onSettled) {
        boolean isCompletion() {
            return end instanceof End.Complete;
        }

        boolean fitsRequestOf(Entry other) {
            return isCompletion() == other.isCompletion()
                    && settings.http == other.settings.http
                    && settings.tokens == other.settings.tokens;
        }
    }

    record Key(String topic, Object group, String key) {
        static Key of(String topic, Claim claim) {
            return new Key(topic, Objects.requireNonNullElse(claim.members.get("group"), "default"), claim.key());
        }
    }

    private record Hold(Claim claim, BooleanSupplier isActive) {
        /** Leaves another fingerprint to the service, which rejects it. */
        boolean blocks(Claim other) {
            String own = claim.fingerprint();
            return (own == null || other.fingerprint() == null || own.equals(other.fingerprint()))
                    && isActive.getAsBoolean();
        }
    }

    private final Map<Key, List<Hold>> holds = new ConcurrentHashMap<>();
    private final Deque<Entry> entries = new LinkedList<>();
    /** Includes those that are being sent. */
    private int completions;

    private boolean sending;
    private boolean delaysExit;
    private long exitAtNs;

    /** Returns a problem if no handler may start, which keeps the backlog from growing without a limit. */
    synchronized Optional<Problem> blocksClaims() {
        if (completions < COMPLETIONS_MAX) return Optional.empty();
        String detail = completions + " earlier completions must be recorded first";
        return Optional.of(new Problem("completions-pending", 0, detail, false, Duration.ZERO, Map.of()));
    }

    /** Makes the claim's duplicates wait while {@code isActive} is true, until the returned action runs. */
    Runnable hold(String topic, Claim claim, BooleanSupplier isActive) {
        Key key = Key.of(topic, claim);
        Hold hold = new Hold(claim, isActive);
        holds.merge(
                key,
                List.of(hold),
                (earlier, added) ->
                        Stream.concat(earlier.stream(), added.stream()).toList());
        return () -> holds.computeIfPresent(key, (_, all) -> {
            List<Hold> rest = all.stream().filter(other -> other != hold).toList();
            return rest.isEmpty() ? null : rest;
        });
    }

    /**
     * Returns a response if the claim must not be sent. After an outage, it could take over the expired lease of a
     * handler that is running in this client, or whose completion is not recorded yet.
     */
    Optional<Map<String, Object>> inProgress(String topic, Claim claim) {
        return holds.getOrDefault(Key.of(topic, claim), List.of()).stream()
                .filter(hold -> hold.blocks(claim))
                .findAny()
                .map(hold -> Objects.requireNonNullElse(hold.claim().members.get("owner"), Owner.DEFAULT))
                .map(owner -> Map.of("verdict", "in_progress", "key", claim.key(), "owner", owner));
    }

    synchronized void add(Entry entry) {
        entries.add(entry);
        if (entry.isCompletion()) completions++;
        if (!sending) Once.inBackground("dedup-backlog", this::sendAll);
        sending = true;
    }

    /** Keeps a program whose threads end alive for this long, or until its completions are recorded. */
    synchronized void delayExit(Duration limit) {
        exitAtNs = System.nanoTime() + limit.toNanos();
        if (delaysExit) return;
        delaysExit = true;
        Runnable wait = () -> {
            while (mustDelayExit()) pause(PAUSE_MS_MIN);
        };
        Thread.ofPlatform().name("dedup-exit-delay").daemon(false).start(wait);
    }

    private synchronized boolean mustDelayExit() {
        delaysExit = completions > 0 && System.nanoTime() - exitAtNs < 0;
        return delaysExit;
    }

    private void sendAll() {
        long pauseMs = PAUSE_MS_MIN;
        for (List<Entry> batch = take(); !batch.isEmpty(); batch = take()) {
            if (send(batch)) {
                pauseMs = PAUSE_MS_MIN;
            } else {
                pause(ThreadLocalRandom.current().nextLong(pauseMs / 2, pauseMs));
                pauseMs = Math.min(pauseMs * 2, PAUSE_MS_MAX);
            }
        }
    }

    private synchronized List<Entry> take() {
        List<Entry> batch = removeBatch(entries);
        sending = !batch.isEmpty();
        return batch;
    }

    /** Removes the oldest entry and those that fit into its request. */
    static List<Entry> removeBatch(Deque<Entry> entries) {
        List<Entry> batch = new ArrayList<>();
        long bytes = 0;
        for (Iterator<Entry> rest = entries.iterator(); rest.hasNext() && batch.size() < BATCH_ITEMS_MAX; ) {
            Entry entry = rest.next();
            long total = bytes + Ends.payloadSize(entry.end());
            if (!batch.isEmpty() && (!entry.fitsRequestOf(batch.get(0)) || total > Ends.UPLOAD_BYTES_SAFE)) continue;
            batch.add(entry);
            rest.remove();
            bytes = total;
        }
        return batch;
    }

    /** Returns whether any entry is settled. The others queue up again, so that an unreachable home blocks no other. */
    private boolean send(List<Entry> batch) {
        List<Item<Settled>> items = Ends.resend(batch);
        boolean progress = false;
        for (int index = 0; index < batch.size(); index++) {
            Entry entry = batch.get(index);
            Problem problem = items.get(index).either(settled -> null, refused -> refused);
            boolean settled = problem == null || !problem.isTemporary();
            synchronized (this) {
                if (!settled) entries.add(entry);
                else if (entry.isCompletion()) completions--;
            }
            if (settled) entry.onSettled().run();
            if (settled && problem != null) entry.onRejection().accept(problem);
            progress |= settled;
        }
        return progress;
    }

    private static void pause(long ms) {
        try {
            Thread.sleep(ms);
        } catch (InterruptedException ignored) {
            // Stopping would drop the entries.
        }
    }
}

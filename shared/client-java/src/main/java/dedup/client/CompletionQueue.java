package dedup.client;

import java.time.Duration;
import java.util.Deque;
import java.util.IdentityHashMap;
import java.util.LinkedHashMap;
import java.util.LinkedList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;

/**
 * The completions that no caller waits for. One thread sends them in batches, and leaves those that meet an outage to
 * the {@link Backlog}. A crash loses them, so something else must prove their work.
 */
final class CompletionQueue {
    /** Includes those that have moved to the backlog. This many claims can stay open after a crash. */
    private static final int COMPLETIONS_MAX = 1_000;
    /** How long a completion waits for others to share its request. */
    private static final Duration LINGER = Duration.ofMillis(20);
    /** After this, the duplicate is sent anyway, and waits as it would for another worker. */
    private static final Duration DUPLICATE_WAIT_MAX = Duration.ofSeconds(1);

    private record Queued(Backlog.Key key, Backlog.Entry entry, Consumer<Problem> onUnrecorded) {}

    /** The completions whose first request has not ended, oldest first. */
    private final Map<Backlog.Key, Queued> unsent = new LinkedHashMap<>();

    private int unsettled;
    private int waiters;
    private boolean sending;

    /**
     * Returns false if the caller must send the completion itself.
     *
     * @param onUnrecorded runs if the first request does not record the completion
     */
    synchronized boolean offer(
            Settings settings, Completion completion, String receipt, Lease lease, Consumer<Problem> onUnrecorded) {
        Backlog.Key key = Backlog.Key.of(completion.topic(), completion.claim());
        boolean isLarge = Ends.payloadSize(completion.request()) > Ends.UPLOAD_BYTES_SAFE;
        if (isLarge || unsettled == COMPLETIONS_MAX || unsent.containsKey(key)) return false;
        if (!sending) Once.inBackground("dedup-completions", this::sendAll);
        sending = true;
        Runnable unblock = settings.backlog.hold(completion.topic(), completion.claim(), lease::isOverdue);
        var entry = new Backlog.Entry(
                settings.patient(),
                completion.request(),
                Fields.write("inbox_receipt", receipt),
                completion::logUnrecorded,
                () -> settle(unblock));
        unsent.put(key, new Queued(key, entry, onUnrecorded));
        unsettled++;
        return true;
    }

    /** Sends the queued completions of these keys now, so that the service reports duplicates and not open claims. */
    synchronized void sendBefore(String topic, List<Claim> claims) {
        if (unsent.isEmpty()) return;
        List<Backlog.Key> keys =
                claims.stream().map(claim -> Backlog.Key.of(topic, claim)).toList();
        hurryUntil(() -> keys.stream().noneMatch(unsent::containsKey), DUPLICATE_WAIT_MAX);
    }

    /** Returns how many completions the service has neither recorded nor rejected within the limit. */
    synchronized int flush(Duration limit) {
        hurryUntil(() -> unsettled == 0, limit);
        return unsettled;
    }

    private void hurryUntil(BooleanSupplier isDone, Duration limit) {
        if (isDone.getAsBoolean()) return;
        waiters++;
        notifyAll();
        await(isDone, limit);
        waiters--;
    }

    private void await(BooleanSupplier isDone, Duration limit) {
        long untilNs = System.nanoTime() + limit.toNanos();
        try {
            while (!isDone.getAsBoolean() && untilNs - System.nanoTime() > 0) {
                TimeUnit.NANOSECONDS.timedWait(this, untilNs - System.nanoTime());
            }
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
        }
    }

    private void sendAll() {
        for (List<Queued> due = awaitDue(); !due.isEmpty(); due = awaitDue()) {
            Map<Backlog.Entry, Queued> byEntry = new IdentityHashMap<>();
            due.forEach(queued -> byEntry.put(queued.entry(), queued));
            Deque<Backlog.Entry> rest =
                    new LinkedList<>(due.stream().map(Queued::entry).toList());
            while (!rest.isEmpty()) {
                List<Backlog.Entry> batch = Backlog.removeBatch(rest);
                List<Item<Settled>> items = Ends.resend(batch);
                for (int index = 0; index < batch.size(); index++) {
                    finish(byEntry.get(batch.get(index)), items.get(index).either(_ -> null, refused -> refused));
                }
            }
        }
    }

    /** Returns nothing if the thread must end. */
    private synchronized List<Queued> awaitDue() {
        if (!unsent.isEmpty()) await(() -> waiters > 0, LINGER);
        sending = !unsent.isEmpty();
        return List.copyOf(unsent.values());
    }

    /** @param problem null if the completion is recorded */
    private void finish(Queued queued, Problem problem) {
        Backlog.Entry entry = queued.entry();
        if (problem != null) {
            entry.onRejection().accept(problem);
            queued.onUnrecorded().accept(problem);
        }
        if (problem != null && problem.isTemporary()) entry.settings().backlog.add(entry);
        else entry.onSettled().run();
        synchronized (this) {
            unsent.remove(queued.key());
            notifyAll();
        }
    }

    private synchronized void settle(Runnable unblock) {
        unblock.run();
        unsettled--;
        notifyAll();
    }
}

package dedup.spring;

import dedup.spring.IdempotencyObserver.Outcome;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/** The messages of one call, how far they have been processed, and the first failure among them. */
final class Batch {
    private record Identity(String key, String fingerprint) {}

    /** @param index the position in the caller's list */
    record Entry(int index, Object[] arguments, Message message) {}

    private final IdempotentMethod method;
    /** The messages with valid keys, without repetitions. */
    private final List<Entry> entries = new ArrayList<>();

    private int next;
    private int end;
    private Entry failed;
    private Exception failure;

    /** @throws RetryLaterException if an expression is wrong */
    Batch(IdempotentMethod method, Object[] arguments) {
        this.method = method;
        List<Object[]> messages = method.signature.split(arguments);
        Set<Identity> seen = new HashSet<>();
        int repeated = 0;
        for (int index = 0; index < messages.size(); index++) {
            try {
                Message message = method.reader.read(messages.get(index));
                if (seen.add(new Identity(message.key(), message.fingerprint()))) {
                    entries.add(new Entry(index, messages.get(index), message));
                } else {
                    repeated++;
                }
            } catch (MessageRejectedException invalid) {
                reject(new Entry(index, messages.get(index), null), invalid);
            }
        }
        end = entries.size();
        method.reporter.outcome(Outcome.DUPLICATE, repeated);
    }

    boolean isFinished() {
        return next >= end;
    }

    /** Returns the next messages to decide together. Their keys are distinct, and a key that was held comes alone. */
    List<Entry> nextSlice() {
        Set<String> keys = new HashSet<>();
        int stop = next;
        while (stop < end && keys.size() < KeyStore.KEYS_MAX) {
            String key = entries.get(stop).message().key();
            if (method.heldKeys.contains(key)) return entries.subList(next, Math.max(stop, next + 1));
            if (!keys.add(key)) break;
            stop++;
        }
        return entries.subList(next, stop);
    }

    /** Entries must be passed in order. */
    void advancePast(Entry entry) {
        method.heldKeys.remove(entry.message().key());
        next++;
    }

    void hold(Entry entry) {
        method.heldKeys.add(entry.message().key());
    }

    void reject(Entry entry, MessageRejectedException error) {
        method.reporter.rejected(error);
        noteFailure(entry, error);
    }

    /** Leaves this message and the later ones to the container's redelivery. */
    void endAt(Entry entry, Exception error) {
        end = entries.indexOf(entry);
        hold(entry);
        noteFailure(entry, error);
    }

    void throwFirstFailure() {
        if (failure == null) return;
        if (failure instanceof MessageRejectedException rejected && !method.signature.isKafkaBatchListener()) {
            throw Caller.current().deadLetter(rejected);
        }
        throw KafkaBatchFailures.at(failed.index(), failed.arguments(), failure);
    }

    private void noteFailure(Entry entry, Exception error) {
        if (failed != null && failed.index() < entry.index()) return;
        failed = entry;
        failure = error;
    }
}

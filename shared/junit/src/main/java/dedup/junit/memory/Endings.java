package dedup.junit.memory;

import dedup.junit.memory.KeyRecord.State;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Locale;
import java.util.Objects;

/** Completes, releases and extends claims. */
record Endings(Collection<Topic> topics, long nowMs) {
    enum Operation {
        COMPLETE,
        RELEASE,
        EXTEND;

        private Request parse(Object body) {
            return switch (this) {
                case COMPLETE -> Request.parse(body, List.of("claim_token", "outcome"), "result", "inbox_receipt");
                case RELEASE -> Request.parse(body, List.of("claim_token"), "kind", "note");
                case EXTEND -> Request.parse(body, List.of("claim_token"), "lease_ms", "note", "not_happened");
            };
        }
    }

    Reply endBatch(Operation operation, Object body) {
        List<Reply> results = new ArrayList<>();
        for (Object item : Request.parseBatch(body).list("items")) {
            try {
                results.add(end(operation, item));
            } catch (Rejection rejection) {
                results.add(new Reply().with("problem", rejection.problem()));
            }
        }
        return new Reply().with("results", results);
    }

    Reply end(Operation operation, Object body) {
        try {
            Request request = operation.parse(body);
            return end(operation, request, Result.of(request));
        } catch (Rejection rejection) {
            // Clients repeat the request without this field, because the claim is still open.
            String field =
                    Objects.toString(rejection.problem().get("pointer"), "/").split("/", -1)[1];
            throw field.equals("result") || field.equals("note") ? rejection.with("retry_without", field) : rejection;
        }
    }

    private Reply end(Operation operation, Request request, Result result) {
        if (request.has("inbox_receipt") && request.text("outcome").equals("failed")) {
            throw Rejection.invalid("inbox_receipt", "is not allowed with outcome failed");
        }
        String token = request.text("claim_token");
        String keyId = token.split("\\.", 2)[0];
        Topic topic = topics.stream()
                .filter(candidate -> candidate.slots.containsKey(keyId))
                .findAny()
                .orElseThrow(() -> Rejection.invalid("claim_token", "was not issued by this InMemoryDedup"));
        topic.policy.checkLease(request);
        KeyRecord record = topic.records.get(topic.slots.get(keyId));
        long leaseEndMs = nowMs + Math.min(topic.policy.leaseMs(request), record.windowMs());
        boolean isOwner = token.equals(keyId + "." + record.tokenFence());
        if (request.isTrue("not_happened") && record.isVerifying() && isOwner) {
            record = startAttempt(topic, record);
        }
        boolean isRunning = record.state == State.IN_PROGRESS || record.isVerifying();
        boolean isRepeat = operation == (record.state == State.DONE ? Operation.COMPLETE : Operation.RELEASE);
        if (!isOwner || !(isRunning || isRepeat)) {
            String detail = "the claim has ended, or another worker has taken over; nothing was changed";
            throw new Rejection(409, "lease-lost", detail)
                    .with("state", record.state.toString())
                    .with("attempt", record.attempt)
                    .with("fence", isOwner ? record.tokenFence() : record.fence);
        }
        Reply reply = switch (operation) {
            case COMPLETE -> complete(topic, record, request, result);
            case RELEASE -> release(topic, record, request);
            case EXTEND -> extend(topic, record, request, leaseEndMs);
        };
        return reply.with("replayed", !isRunning).withTime("expires_at", topic.expiryMs(record, nowMs));
    }

    /** Ends a verification that found no effect. A key without attempts left is released, so its token loses it. */
    private KeyRecord startAttempt(Topic topic, KeyRecord record) {
        topic.restartWindowIfHeld(record, nowMs);
        if (topic.isLastAttempt(record)) {
            record.fence = record.tokenFence();
            record.state = State.RELEASED;
            record.failed = false;
            return record;
        }
        KeyRecord next = record.nextAttempt(nowMs, topic.policy.windowMs());
        topic.records.put(topic.slots.get(record.keyId), next);
        return next;
    }

    private Reply complete(Topic topic, KeyRecord record, Request request, Result result) {
        boolean failed = request.text("outcome").equals("failed");
        if (record.isOpen()) {
            record.fence = record.tokenFence();
            topic.finish(record, failed, result, nowMs);
            if (request.has("inbox_receipt")) {
                record.inboxReceipt = request.text("inbox_receipt").toLowerCase(Locale.ROOT);
            }
        } else if (record.failed != failed || !Objects.equals(record.result, result)) {
            String detail = "the claim was already completed with a different outcome or result; nothing was changed";
            throw new Rejection(409, "already-completed", detail)
                    .with("state", "done")
                    .with("outcome", record.outcome())
                    .with("fence", record.fence);
        }
        boolean hasExpired = nowMs >= record.expiresMs;
        String reason = null;
        if (result != null && hasExpired) reason = "window-ended";
        else if (result != null && result.isTooLarge()) reason = "too-large";
        return new Reply()
                .with("state", "done")
                .with("result_stored", result != null && reason == null)
                .with("result_reason", reason)
                .with("remembered", hasExpired ? false : null);
    }

    private Reply release(Topic topic, KeyRecord record, Request request) {
        String kind = request.text("kind", "failed");
        if (record.isVerifying()) {
            record.verification = record.verification.until(nowMs, false);
        } else if (record.state == State.IN_PROGRESS && kind.equals("not_started")) {
            restore(record);
        } else if (record.state == State.IN_PROGRESS) {
            record.failed = kind.equals("failed") && topic.policy.holdsOnFailure();
            if (!record.failed) topic.restartWindowIfHeld(record, nowMs);
            record.state = record.failed ? State.IN_DOUBT : State.RELEASED;
            record.endsMs = nowMs;
            record.note = request.text("note", record.note);
        }
        boolean isHeld = record.failed || record.state == State.IN_DOUBT && topic.policy.holdsOnFailure();
        return new Reply().with("state", isHeld ? "in_doubt" : "released");
    }

    /** Undoes the attempt. The fence stays, so that earlier tokens remain invalid. */
    private void restore(KeyRecord record) {
        KeyRecord earlier = record.replaced;
        if (earlier == null) {
            record.state = State.RELEASED;
            record.attempt = 0;
            record.endsMs = nowMs;
            record.expiresMs = Math.min(record.expiresMs, nowMs);
            record.owner = null;
            record.note = null;
        } else {
            record.state = earlier.isOpen() ? State.IN_DOUBT : State.RELEASED;
            record.failed = earlier.failed;
            record.attempt = earlier.attempt;
            record.endsMs = earlier.endsMs;
            record.fingerprint = earlier.fingerprint;
            record.owner = earlier.owner;
            record.note = earlier.note;
        }
    }

    private Reply extend(Topic topic, KeyRecord record, Request request, long endsMs) {
        if (record.isVerifying()) {
            record.verification = record.verification.until(endsMs, true);
        } else {
            record.endsMs = endsMs;
            record.note = request.text("note", record.note);
        }
        Reply reply = new Reply().with("state", record.state.toString());
        return Claims.addLease(reply, topic, record, request.number("lease_ms", 0), nowMs);
    }
}

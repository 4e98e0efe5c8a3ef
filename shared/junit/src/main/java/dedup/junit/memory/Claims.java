package dedup.junit.memory;

import dedup.client.Question;
import dedup.junit.memory.KeyRecord.State;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/** Decides a topic's checks, or its claims. */
record Claims(Topic topic, boolean isCheck, long generation) {
    private static final long RETRY_AFTER_MS_MAX = 1_000;
    private static final long VERIFY_AFTER_MS_DEFAULT = 120_000;
    private static final String SINGLE_ONLY = "is not allowed in a batch; send a single claim instead";

    Request parse(Object body) {
        List<String> optional = new ArrayList<>(List.of("request_id", "fingerprint", "sent_at", "group", "window_ms"));
        if (!isCheck) optional.addAll(List.of("owner", "lease_ms", "wait_ms", "verify", "verify_after_ms"));
        Request request = Request.parse(body, List.of("key"), optional.toArray(String[]::new));
        topic.policy.checkLease(request);
        if (request.has("verify_after_ms") && !request.isTrue("verify")) {
            throw Rejection.invalid("verify_after_ms", "requires verify");
        }
        if (request.isTrue("verify") && !topic.policy.holdsOnFailure()) {
            throw Rejection.invalid("verify", "requires on_failure: hold, because the topic never has a key in doubt");
        }
        return request.withDefaults(Map.of("request_id", Question.newRequestId()));
    }

    Reply decide(Request request, long nowMs) {
        return decide(request, nowMs, true);
    }

    Reply decideBatch(Object body, long nowMs) {
        Request batch = isCheck
                ? Request.parseBatch(body, "detail", "group", "window_ms")
                : Request.parseBatch(body, "detail", "group", "window_ms", "owner", "lease_ms");
        topic.policy.checkLease(batch);
        List<Reply> results = new ArrayList<>();
        Map<Topic.Slot, Integer> causes = new HashMap<>();
        for (Object item : batch.list("items")) {
            try {
                results.add(decideItem(parse(item).withDefaults(batch.fields()), results, causes, nowMs));
            } catch (Rejection rejection) {
                results.add(new Reply().with("problem", rejection.problem()));
            }
        }
        Map<Object, Integer> counts = new TreeMap<>();
        for (Reply result : results) {
            counts.merge(result.get("problem") == null ? result.get("verdict") : "invalid", 1, Integer::sum);
        }
        results.replaceAll(result -> shorten(result, batch.text("detail", "full")));
        return new Reply().with("results", results).with("counts", counts);
    }

    /** @param causes for each key, the index of the item from which the verdicts of later items follow */
    private Reply decideItem(Request request, List<Reply> earlier, Map<Topic.Slot, Integer> causes, long nowMs) {
        if (request.has("wait_ms")) throw Rejection.invalid("wait_ms", SINGLE_ONLY);
        if (request.isTrue("verify")) throw Rejection.invalid("verify", SINGLE_ONLY);
        Integer index = causes.get(request.slot());
        Reply cause = index == null ? new Reply() : earlier.get(index);
        // A request id that already got `first` in this batch is not a retry: the caller would do the work twice.
        boolean isRepeat = is(cause, "first") && request.text("request_id").equals(cause.get("request_id"));
        Reply result = decide(request, nowMs, !isRepeat);
        boolean follows = !is(cause, "mismatch") || is(result, "mismatch") || is(result, "duplicate");
        if (index != null && follows && !is(result, "first") && !is(result, "outside_window")) {
            return result.with("of_index", index);
        }
        causes.put(request.slot(), earlier.size());
        return result;
    }

    private Reply decide(Request request, long nowMs, boolean mayReplay) {
        KeyRecord record = topic.records.get(request.slot());
        String requestId = mayReplay ? request.text("request_id") : null;
        Verdict verdict = topic.judge(record, nowMs, isCheck, requestId, request.text("fingerprint"));
        if (verdict == Verdict.IN_DOUBT && request.isTrue("verify")) return verify(record, request, nowMs);
        long windowMs = request.windowMs(topic.policy.windowMs());
        long firstUntilMs = request.sentAtMs(nowMs) + windowMs;
        if (verdict == Verdict.NEW && nowMs >= firstUntilMs) {
            return head(Verdict.OUTSIDE_WINDOW, request).withTime("first_until", firstUntilMs);
        }
        long leaseEndMs = isCheck ? nowMs : nowMs + Math.min(topic.policy.leaseMs(request), windowMs);
        if (verdict.startsAttempt()) {
            record = grant(request, verdict == Verdict.NEW ? null : record);
            record.firstSeenMs = nowMs;
            record.expiresMs = Policy.after(nowMs, windowMs);
            record.endsMs = leaseEndMs;
        } else if (verdict == Verdict.REPLAY && !isCheck && nowMs >= record.endsMs) {
            record.endsMs = leaseEndMs;
        }
        return describe(verdict, record, request, nowMs);
    }

    /** Follows the service's {@code claims/verify.sql}. */
    private Reply verify(KeyRecord record, Request request, long nowMs) {
        KeyRecord.Verification last = record.lastVerification();
        boolean isReplay = record.hasActiveVerifier(nowMs) && last.requestId().equals(request.text("request_id"));
        if (!isReplay) {
            long endedMs = Math.max(record.endsMs, last == null ? 0 : last.endsMs());
            long dueInMs = endedMs + request.number("verify_after_ms", VERIFY_AFTER_MS_DEFAULT) - nowMs;
            if (dueInMs > 0)
                return describe(Verdict.IN_DOUBT, record, request, nowMs).with("retry_after_ms", dueInMs);
            record.state = State.IN_DOUBT;
            record.fence = topic.nextFence();
            long endsMs = nowMs + Math.min(topic.policy.leaseMs(request), record.windowMs());
            record.verification = new KeyRecord.Verification(
                    topic.nextFence(), request.text("request_id"), owner(request), true, endsMs);
        }
        Reply reply = describe(Verdict.IN_DOUBT, record, request, nowMs).with("replayed", isReplay);
        if (!isReplay) reply.names().remove("fingerprint_checked");
        return addToken(reply, record, request, nowMs);
    }

    private static String owner(Request request) {
        return request.text("owner", "").isEmpty() ? null : request.text("owner");
    }

    private KeyRecord grant(Request request, KeyRecord replaced) {
        KeyRecord record = new KeyRecord();
        KeyRecord old = topic.records.put(request.slot(), record);
        record.keyId = old == null ? Question.newRequestId() : old.keyId;
        record.fence = topic.nextFence();
        record.state = isCheck ? State.DONE : State.IN_PROGRESS;
        record.attempt = replaced == null ? 1 : replaced.attempt + 1;
        record.requestId = request.text("request_id");
        record.isCheck = isCheck;
        record.fingerprint = request.text("fingerprint");
        record.owner = owner(request);
        record.replaced = replaced;
        topic.slots.put(record.keyId, request.slot());
        return record;
    }

    private static Reply head(Verdict verdict, Request request) {
        return new Reply()
                .with("verdict", verdict.toString())
                .with("certainty", "exact")
                .with("tier", "warm")
                .with("home_region", Topic.PLACE)
                .with("served_by", Topic.PLACE)
                .with("key", request.text("key"))
                .with("request_id", request.text("request_id"));
    }

    private Reply describe(Verdict verdict, KeyRecord record, Request request, long nowMs) {
        Reply reply = head(verdict, request).withTime("first_seen_at", record.firstSeenMs);
        if (verdict == Verdict.MISMATCH) return reply;
        reply.with("fence", record.fence)
                .with("attempt", record.attempt)
                .withTime("expires_at", topic.expiryMs(record, nowMs));
        if (!verdict.startsAttempt()) {
            reply.with("fingerprint_checked", request.has("fingerprint") && record.fingerprint != null);
        }
        return switch (verdict) {
            case NEW, NEXT_ATTEMPT, REPLAY -> addGrant(reply, verdict == Verdict.REPLAY, record, request, nowMs);
            case DUPLICATE ->
                reply.with("outcome", record.outcome())
                        .withTime("completed_at", record.endsMs)
                        .with("result", record.storedResult())
                        .withFlag("result_omitted", record.result != null && record.result.isTooLarge())
                        .with("inbox_receipt", record.inboxReceipt)
                        .with("generation", isCheck || record.inboxReceipt == null ? null : generation);
            case IN_PROGRESS ->
                reply.with("owner", record.owner)
                        .with("lease_ms_left", record.endsMs - nowMs)
                        .with("retry_after_ms", Math.min(record.endsMs - nowMs, RETRY_AFTER_MS_MAX));
            default -> reply.with("previous", previous(record));
        };
    }

    private Reply addGrant(Reply reply, boolean isReplay, KeyRecord record, Request request, long nowMs) {
        // A check keeps nothing about the attempt before it.
        reply.with("replayed", isReplay).with("previous", isCheck && isReplay ? null : previous(record.replaced));
        return isCheck ? reply : addToken(reply, record, request, nowMs);
    }

    private Reply addToken(Reply reply, KeyRecord record, Request request, long nowMs) {
        reply.with("claim_token", record.keyId + "." + record.tokenFence())
                .with("fence", record.tokenFence())
                .with("key_id", record.keyId)
                .with("generation", generation);
        return addLease(reply, topic, record, topic.policy.leaseMs(request), nowMs);
    }

    static Reply addLease(Reply reply, Topic topic, KeyRecord record, long requestedMs, long nowMs) {
        boolean isCut = topic.expiryMs(record, nowMs) != Policy.FOREVER && requestedMs > record.windowMs();
        return reply.withTime("lease_expires_at", record.leaseEndMs())
                .with("lease_ms_left", record.leaseEndMs() - nowMs)
                .withFlag("lease_cut", isCut);
    }

    /** An operator's {@code retry} resets the attempt to 0. */
    private static Reply previous(KeyRecord record) {
        if (record == null || record.attempt == 0) return null;
        return new Reply()
                .with("attempt", record.attempt)
                .with("ended", record.state == State.RELEASED || record.failed ? "released" : "lapsed")
                .with("owner", record.owner)
                .with("note", record.note)
                .withTime("at", record.endsMs);
    }

    private static Reply shorten(Reply result, String detail) {
        if (detail.equals("full") || result.get("problem") != null) return result;
        Reply brief = new Reply().with("verdict", result.get("verdict"));
        if (!detail.equals("token") || result.get("claim_token") == null) return brief;
        return brief.with("claim_token", result.get("claim_token")).with("fence", result.get("fence"));
    }

    private static boolean is(Reply reply, String verdict) {
        return verdict.equals(reply.get("verdict"));
    }
}

package dedup.junit.memory;

import dedup.junit.memory.KeyRecord.State;
import java.util.List;

/** Looks up, resolves and force-releases a topic's keys. */
record Operators(Topic topic, long nowMs) {
    Reply lookup(Object body) {
        Topic.Slot slot = Request.parse(body, List.of("key"), "group").slot();
        KeyRecord record = topic.records.get(slot);
        Reply home = new Reply().with("state", "absent").withTime("at", nowMs);
        if (record != null) home.with("state", state(record)).with("record", describe(record));
        return about(slot)
                .with("served_by", Topic.PLACE)
                .with("caches", List.of())
                .with("home", home);
    }

    /** Inbox mode calls this. No key can be forgotten here. */
    Reply lastForgotten(Object body) {
        List<?> keys = Request.parse(body, List.of("keys"), "group").list("keys");
        return new Reply().with("results", keys.stream().map(key -> new Reply()).toList());
    }

    Reply resolve(Object body) {
        return endClaim(Request.parse(body, List.of("key", "reason", "as"), "group", "fence", "result", "force"));
    }

    Reply forceRelease(Object body) {
        return endClaim(Request.parse(body, List.of("key", "reason"), "group", "fence"));
    }

    private Reply endClaim(Request request) {
        String action = request.text("as", "release");
        Result result = Result.of(request);
        if (result != null && action.equals("retry")) {
            throw Rejection.invalid("result", "is not allowed when resolving as retry");
        }
        Reply earlier = topic.applied.get(new Topic.Action(request.slot(), action, request.text("fence")));
        if (earlier != null) return earlier.copy().with("replayed", true);
        KeyRecord record = findUnfinished(request.slot(), request.has("as"));
        checkEndable(record, request);
        Reply reply = about(request.slot())
                .with("attempt", record.attempt)
                .with("fence", record.fence)
                .with("owner", record.owner);
        topic.applied.put(new Topic.Action(request.slot(), action, record.fence), reply);
        // The new fence ends the owner's token.
        record.fence = topic.nextFence();
        if (action.equals("succeeded") || action.equals("failed")) {
            topic.finish(record, action.equals("failed"), result, nowMs);
            return reply.with("state", "done").with("outcome", action);
        }
        topic.restartWindowIfHeld(record, nowMs);
        record.state = !request.has("as") && topic.policy.holdsOnFailure() ? State.IN_DOUBT : State.RELEASED;
        record.endsMs = nowMs;
        record.failed = false;
        if (action.equals("retry")) record.attempt = 0;
        return reply.with("state", record.state.toString());
    }

    private KeyRecord findUnfinished(Topic.Slot slot, boolean mayBeReleased) {
        KeyRecord record = topic.records.get(slot);
        String state;
        if (record == null) state = "absent";
        else if (topic.judge(record, nowMs) == Verdict.NEW) state = "expired";
        else if (record.isOpen() || mayBeReleased && record.state == State.RELEASED) return record;
        else state = record.state.toString();
        String detail = "this key has no " + (mayBeReleased ? "unfinished record" : "open claim");
        throw new Rejection(404, "record-not-found", detail).with("state", state);
    }

    private void checkEndable(KeyRecord record, Request request) {
        if (!request.text("fence", record.fence).equals(record.fence)) {
            String detail = "the key has changed since it had this fence, so nothing was done; look it up again";
            throw new Rejection(409, "fence-differs", detail).with("pointer", "/fence");
        }
        Verdict verdict = topic.judge(record, nowMs);
        if (request.has("as") && verdict == Verdict.IN_PROGRESS && !request.isTrue("force")) {
            String detail = "the key's lease is active, so its work may still be running;"
                    + " wait for it, or stop its owner and set force";
            throw new Rejection(409, "unfinished-claims", detail).with("state", "in_progress");
        }
        if (request.has("as") && record.hasActiveVerifier(nowMs) && !request.isTrue("force")) {
            String detail = "a consumer is verifying the key, and its lease is active;"
                    + " wait for its result, or stop it and set force";
            throw new Rejection(409, "unfinished-claims", detail)
                    .with("state", "in_doubt")
                    .with("verifying", true);
        }
        boolean needsFence = List.of("retry", "failed").contains(request.text("as", "release"));
        boolean isBlocked = List.of(Verdict.IN_PROGRESS, Verdict.IN_DOUBT, Verdict.EXHAUSTED)
                .contains(verdict);
        if (needsFence && isBlocked && !request.has("fence")) {
            String detail = "the key is held or running, so nothing was done;"
                    + " look it up, check that attempt's work, and set fence";
            throw new Rejection(409, "fence-required", detail).with("pointer", "/fence");
        }
        if (!request.has("as") && verdict == Verdict.IN_DOUBT) {
            String detail = "the key is in doubt; find out whether its work was done, and resolve it";
            throw new Rejection(409, "unfinished-claims", detail).with("state", "in_doubt");
        }
    }

    private String state(KeyRecord record) {
        Verdict verdict = topic.judge(record, nowMs);
        return switch (verdict) {
            case NEW -> "expired";
            case NEXT_ATTEMPT -> record.isOpen() ? "in_progress" : "released";
            case DUPLICATE -> "done";
            default -> verdict.toString();
        };
    }

    private Reply describe(KeyRecord record) {
        return new Reply()
                .with("segment", Topic.PLACE)
                .with("fence", record.fence)
                .with("attempt", record.attempt)
                .with("one_shot", record.isCheck)
                .withTime("first_seen_at", record.firstSeenMs)
                .withTime("ends_at", record.endsMs)
                .withTime("expires_at", topic.expiryMs(record, nowMs))
                .with("outcome", record.state == State.DONE ? record.outcome() : null)
                .with("has_fingerprint", record.fingerprint != null)
                .with("owner", record.owner)
                .with("note", record.note)
                .with("verification", record.hasActiveVerifier(nowMs) ? describe(record.verification) : null)
                .with("result", record.storedResult());
    }

    private Reply describe(KeyRecord.Verification verification) {
        return new Reply()
                .with("owner", verification.owner())
                .with("caller", "anonymous")
                .withTime("lease_expires_at", verification.endsMs())
                .with("lease_ms_left", verification.endsMs() - nowMs);
    }

    private static Reply about(Topic.Slot slot) {
        return new Reply().with("key", slot.key()).with("group", slot.group()).with("home_region", Topic.PLACE);
    }
}

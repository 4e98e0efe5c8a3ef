package dedup.junit.memory;

import java.util.Map;

/** Reads and changes a topic. */
record Policies(Topic topic, long nowMs) {
    /** @param query the URL's query, or an empty string */
    Reply put(Object body, String query, boolean ifAbsent) {
        Request given = Policy.parseRequest(body);
        Policy next = Policy.of(given);
        long mayFree = parseFreeUnfinished(query);
        if (ifAbsent && topic.version > 0) throw new Rejection(412, "version-differs", "the topic already exists");
        if (topic.policy.holdsOnFailure() && !given.has("on_failure")) {
            String detail = "the topic has on_failure \"hold\", which this update omits;"
                    + " set on_failure to \"hold\" or \"retry\"";
            throw new Rejection(409, "hold-omitted", detail).with("pointer", "/on_failure");
        }
        if (topic.policy.holdsOnFailure() && "observe".equals(given.fields().get("mode"))) {
            String detail = "the topic has on_failure \"hold\","
                    + " and in observe mode its completed and running work would run again";
            throw new Rejection(409, "hold-enforced", detail).with("pointer", "/mode");
        }
        Policy.checkSupported(given);
        Reply freed = checkFreed(next, mayFree);
        if (!topic.records.isEmpty() && !next.equals(topic.policy.withFailureRulesOf(next))) {
            throw Rejection.unsupported("changing a topic that has keys, except for on_failure and max_attempts"
                    + " (declare it before its first use)");
        }
        if (!topic.policy.holdsOnFailure()) topic.holdFromMs = nowMs;
        if (!next.equals(topic.policy) || topic.version == 0) topic.version++;
        topic.policy = next;
        return new Reply()
                .with("version", topic.version)
                .with("homes", Map.of(Topic.PLACE, "applied"))
                .with("unfinished", freed);
    }

    Reply get(String name) {
        long version = Math.max(topic.version, 1);
        return topic.policy
                .describe()
                .with("topic", name)
                .with("version", version)
                .with("homes", Map.of(Topic.PLACE, version));
    }

    private static long parseFreeUnfinished(String query) {
        if (query.isEmpty()) return 0;
        if (!query.matches("free_unfinished=\\d{1,10}")) throw Rejection.unsupported("the query " + query);
        return Long.parseLong(query.substring(query.indexOf('=') + 1));
    }

    /** Returns the numbers of held keys that would run again under the next policy, or null if there are none. */
    private Reply checkFreed(Policy next, long mayFree) {
        boolean hasMoreAttempts = next.maxAttempts() == 0 || next.maxAttempts() > topic.policy.maxAttempts();
        long inDoubt = next.holdsOnFailure() ? 0 : count(Verdict.IN_DOUBT);
        long exhausted = hasMoreAttempts ? count(Verdict.EXHAUSTED) : 0;
        long total = inDoubt + exhausted;
        Reply freed =
                new Reply().with("in_progress", 0L).with("in_doubt", inDoubt).with("exhausted", exhausted);
        if (total > mayFree) {
            String detail = "the update would free " + total + " held keys; resolve them first, or set free_unfinished="
                    + total;
            throw new Rejection(409, "unfinished-claims", detail).with("unfinished", freed);
        }
        return total > 0 ? freed : null;
    }

    private long count(Verdict verdict) {
        return topic.records.values().stream()
                .filter(record -> topic.judge(record, nowMs) == verdict)
                .count();
    }
}

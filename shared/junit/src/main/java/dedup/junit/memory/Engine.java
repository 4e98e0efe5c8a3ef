package dedup.junit.memory;

import dedup.client.StoredResult;
import java.net.URLDecoder;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Routes REST calls, and owns the lock and the clock. It is a port of the Python client's stand-in, and
 * {@code tests/clients/conformance} compares it with the real service.
 */
final class Engine {
    private static final Pattern ENDING = Pattern.compile("POST /v1/claims/(complete|release|extend)(/batch)?");
    private static final Pattern TOPIC_CALL = Pattern.compile("/v1/topics/([^/?]+)(.*)");
    private static final Pattern TOPIC_NAME = Pattern.compile("(?!(\\.|\\.\\.|other)$)[\\w.-]{1,249}");

    private final Map<String, Topic> topics = new HashMap<>();
    private final Set<String> awaitedTopics = new HashSet<>();
    private long advancedMs;
    private long generation = newGeneration();

    /** @param ifAbsent whether the request has the header {@code If-Match: 0} */
    synchronized Reply handle(String method, String path, byte[] body, boolean ifAbsent) {
        try {
            return route(method, path, parse(body), ifAbsent);
        } catch (Rejection rejection) {
            return rejection.problem();
        } finally {
            notifyAll();
        }
    }

    synchronized void advance(long durationMs) {
        advancedMs += durationMs;
        notifyAll();
    }

    /** Makes a GET report these topics as missing until they are declared. */
    synchronized void awaitDeclarations(Set<String> names) {
        awaitedTopics.addAll(names);
    }

    /** Forgets all keys, returns to the real time, and returns an action that restores the present policies. */
    synchronized Runnable reset() {
        topics.replaceAll((name, topic) -> topic.emptied());
        advancedMs = 0;
        generation = newGeneration();
        Map<String, Topic> saved = new HashMap<>();
        topics.forEach((name, topic) -> saved.put(name, topic.emptied()));
        return () -> restorePolicies(saved);
    }

    /** Keeps the keys, because the rollback of a transactional test releases its claims after this. */
    private synchronized void restorePolicies(Map<String, Topic> saved) {
        topics.forEach((name, topic) -> {
            Topic before = saved.getOrDefault(name, new Topic());
            topic.policy = before.policy;
            topic.version = before.version;
        });
    }

    private Reply route(String method, String path, Object body, boolean ifAbsent) {
        Matcher ending = ENDING.matcher(method + " " + path);
        if (ending.matches()) {
            Endings endings = new Endings(topics.values(), nowMs());
            Endings.Operation operation =
                    Endings.Operation.valueOf(ending.group(1).toUpperCase(Locale.ROOT));
            return ending.group(2) == null ? endings.end(operation, body) : endings.endBatch(operation, body);
        }
        Matcher call = TOPIC_CALL.matcher(path);
        if (!call.matches()) throw Rejection.unsupported(method + " " + path);
        String name = URLDecoder.decode(call.group(1), StandardCharsets.UTF_8);
        Topic topic = topic(name);
        Operators operators = new Operators(topic, nowMs());
        Policies policies = new Policies(topic, nowMs());
        if (method.equals("PUT") && call.group(2).startsWith("?")) {
            return policies.put(body, call.group(2).substring(1), ifAbsent);
        }
        return switch (method + call.group(2)) {
            case "POST/checks" -> decide(new Claims(topic, true, generation), body);
            case "POST/claims" -> decide(new Claims(topic, false, generation), body);
            case "POST/checks/batch" -> new Claims(topic, true, generation).decideBatch(body, nowMs());
            case "POST/claims/batch" -> new Claims(topic, false, generation).decideBatch(body, nowMs());
            case "POST/records/lookup" -> operators.lookup(body);
            case "POST/records/last-forgotten" -> operators.lastForgotten(body);
            case "POST/records/resolve" -> operators.resolve(body);
            case "POST/records/force-release" -> operators.forceRelease(body);
            case "PUT" -> policies.put(body, "", ifAbsent);
            case "GET" -> {
                if (topic.version > 0 || !awaitedTopics.contains(name)) yield policies.get(name);
                throw new Rejection(404, "topic-not-found", "the application has not declared this topic yet");
            }
            default -> throw Rejection.unsupported(method + " " + path);
        };
    }

    private Topic topic(String name) {
        if (!TOPIC_NAME.matcher(name).matches()) {
            throw Rejection.invalid(
                    "topic", "must have 1 to 249 characters from A-Za-z0-9._-, and not be a reserved name");
        }
        return topics.computeIfAbsent(name, unused -> new Topic());
    }

    private Reply decide(Claims claims, Object body) {
        Request request = claims.parse(body);
        // Advancing the clock does not shorten a wait, because the client measures it too.
        long deadlineNs = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(request.number("wait_ms", 0));
        while (true) {
            Reply reply = claims.decide(request, nowMs());
            long leftNs = deadlineNs - System.nanoTime();
            if (!reply.get("verdict").equals("in_progress") || leftNs <= 0) return reply;
            long leaseNs = TimeUnit.MILLISECONDS.toNanos((Long) reply.get("lease_ms_left"));
            try {
                TimeUnit.NANOSECONDS.timedWait(this, Math.min(leftNs, leaseNs));
            } catch (InterruptedException interrupt) {
                Thread.currentThread().interrupt();
                return reply;
            }
        }
    }

    private long nowMs() {
        return System.currentTimeMillis() + advancedMs;
    }

    /** A new generation makes an inbox table ignore the rows of earlier tests, as it does after a forget-all. */
    private static long newGeneration() {
        return ThreadLocalRandom.current().nextLong(1, 1 << 23);
    }

    private static Object parse(byte[] body) {
        try {
            return body.length == 0 ? null : new StoredResult(body, null).json();
        } catch (IllegalArgumentException malformed) {
            throw new Rejection(400, "malformed-request", "the request is not valid JSON");
        }
    }
}

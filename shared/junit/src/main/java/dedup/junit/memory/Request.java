package dedup.junit.memory;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** The validated fields of a request or of a batch's item, without those that are null. */
record Request(Map<String, Object> fields) {
    private static final int BATCH_ITEMS_MAX = 1_000;

    static Request parse(Object body, List<String> required, String... optional) {
        if (!(body instanceof Map<?, ?> given)) {
            throw new Rejection(400, "malformed-request", "the request must be a JSON object");
        }
        Map<String, Object> fields = new LinkedHashMap<>();
        given.forEach((name, value) -> {
            if (value != null) fields.put((String) name, value);
        });
        for (String name : fields.keySet()) {
            if (!required.contains(name) && !List.of(optional).contains(name)) {
                throw Rejection.unsupported("the field " + name).with("pointer", "/" + name);
            }
        }
        for (String name : required) {
            if (!fields.containsKey(name)) throw Rejection.invalid(name, "is missing");
        }
        fields.forEach(FieldRules::check);
        return new Request(fields);
    }

    static Request parseBatch(Object body, String... defaults) {
        Request batch = parse(body, List.of("items"), defaults);
        if (batch.list("items").size() > BATCH_ITEMS_MAX) {
            throw new Rejection(413, "batch-too-large", "a batch may have at most " + BATCH_ITEMS_MAX + " items");
        }
        return batch;
    }

    Request withDefaults(Map<String, Object> defaults) {
        Map<String, Object> merged = new LinkedHashMap<>(defaults);
        merged.putAll(fields);
        return new Request(merged);
    }

    boolean has(String name) {
        return fields.containsKey(name);
    }

    boolean isTrue(String name) {
        return Boolean.TRUE.equals(fields.get(name));
    }

    /** Null if the field is absent. */
    String text(String name) {
        return text(name, null);
    }

    String text(String name, String fallback) {
        return (String) fields.getOrDefault(name, fallback);
    }

    long number(String name, long fallback) {
        return (Long) fields.getOrDefault(name, fallback);
    }

    List<?> list(String name) {
        if (fields.get(name) instanceof List<?> list) return list;
        throw Rejection.invalid(name, "must be an array");
    }

    long windowMs(long fallback) {
        return "forever".equals(fields.get("window_ms")) ? Policy.FOREVER : number("window_ms", fallback);
    }

    long sentAtMs(long fallback) {
        return has("sent_at") ? FieldRules.sentAtMs(fields.get("sent_at")) : fallback;
    }

    Topic.Slot slot() {
        return new Topic.Slot(text("group", "default"), text("key"));
    }
}

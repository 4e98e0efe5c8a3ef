package dedup.junit.memory;

import dedup.client.StoredResult;
import java.time.Instant;
import java.time.ZoneOffset;
import java.time.format.DateTimeFormatter;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;

/** A JSON object: a response, or a part of one. */
final class Reply {
    private static final DateTimeFormatter TIME =
            DateTimeFormatter.ofPattern("uuuu-MM-dd'T'HH:mm:ss.SSSX").withZone(ZoneOffset.UTC);

    private final Map<String, Object> fields = new LinkedHashMap<>();

    /** Omits the field if the value is null. */
    Reply with(String name, Object value) {
        if (value != null) fields.put(name, value);
        return this;
    }

    /** Omits the field unless it is true. */
    Reply withFlag(String name, boolean value) {
        return with(name, value ? true : null);
    }

    /** A time that never comes is written as null. */
    Reply withTime(String name, long timeMs) {
        fields.put(name, timeMs == Policy.FOREVER ? null : TIME.format(Instant.ofEpochMilli(timeMs)));
        return this;
    }

    Reply copy() {
        Reply copy = new Reply();
        copy.fields.putAll(fields);
        return copy;
    }

    Object get(String name) {
        return fields.get(name);
    }

    Set<String> names() {
        return fields.keySet();
    }

    int status() {
        return fields.get("status") instanceof Integer status ? status : 200;
    }

    /** The problem that this response is, or those of its items. */
    List<Reply> problems() {
        if (status() != 200) return List.of(this);
        if (!(get("results") instanceof List<?> results)) return List.of();
        return results.stream()
                .map(result -> (Reply) ((Reply) result).get("problem"))
                .filter(Objects::nonNull)
                .toList();
    }

    byte[] bytes() {
        return StoredResult.of(plain(this)).orElseThrow().body();
    }

    private static Object plain(Object value) {
        if (value instanceof List<?> list)
            return list.stream().map(Reply::plain).toList();
        if (!(value instanceof Reply reply)) return value;
        Map<String, Object> copy = new LinkedHashMap<>();
        reply.fields.forEach((name, field) -> copy.put(name, plain(field)));
        return copy;
    }
}

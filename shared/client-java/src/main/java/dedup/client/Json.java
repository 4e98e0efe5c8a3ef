package dedup.client;

import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** JSON (RFC 8259) as maps, lists, strings, numbers, booleans and null. Strict: what is no JSON, or has a member twice, is refused. */
final class Json {
    private static final int DEPTH_MAX = 100;
    private static final int PAYLOAD_DEPTH_MAX = 1_000;

    /** A number exactly as it was written. */
    record Numeral(String text) {}

    private final String text;
    private final boolean payload;
    private int at;

    private Json(String text, boolean payload) {
        this.text = text;
        this.payload = payload;
    }

    /** Whole numbers become {@link Long}, others {@link BigDecimal}. */
    static Object read(String text) {
        return read(text, false);
    }

    /** Reads a webhook payload. Numbers become {@link Numeral}, and the last of repeated members wins. */
    static Object readPayload(String text) {
        return read(text, true);
    }

    private static Object read(String text, boolean payload) {
        Json json = new Json(text, payload);
        Object value = json.value(0);
        if (json.peek() != 0 || json.at < text.length()) throw json.wrong("the end of the input");
        return value;
    }

    static String write(Object value) {
        StringBuilder out = new StringBuilder();
        write(value, out);
        return out.toString();
    }

    private Object value(int depth) {
        if (depth > (payload ? PAYLOAD_DEPTH_MAX : DEPTH_MAX)) throw wrong("less nesting");
        char first = peek();
        switch (first) {
            case '{': return object(depth);
            case '[': return array(depth);
            case '"': return string();
            case 't': return word("true", true);
            case 'f': return word("false", false);
            case 'n': return word("null", null);
            default: return number();
        }
    }

    private Map<String, Object> object(int depth) {
        Map<String, Object> members = new LinkedHashMap<>();
        at++;
        if (peek() == '}') {
            at++;
            return members;
        }
        do {
            if (peek() != '"') throw wrong("a name");
            String name = string();
            take(':');
            if (!payload && members.containsKey(name)) throw wrong("a unique member name");
            members.put(name, value(depth + 1));
        } while (more('}'));
        return Collections.unmodifiableMap(members);
    }

    private List<Object> array(int depth) {
        List<Object> items = new ArrayList<>();
        at++;
        if (peek() == ']') {
            at++;
            return items;
        }
        do {
            items.add(value(depth + 1));
        } while (more(']'));
        return Collections.unmodifiableList(items);
    }

    private boolean more(char end) {
        char next = peek();
        if (next != ',' && next != end) throw wrong("',' or '" + end + "'");
        at++;
        return next == ',';
    }

    private String string() {
        StringBuilder out = new StringBuilder();
        for (at++; ; at++) {
            if (at >= text.length() || text.charAt(at) < ' ') throw wrong("the end of a string");
            char next = text.charAt(at);
            if (next == '"') {
                at++;
                return out.toString();
            }
            out.append(next == '\\' ? escape() : next);
        }
    }

    private char escape() {
        at++;
        int known = at < text.length() ? "\"\\/bfnrt".indexOf(text.charAt(at)) : -1;
        if (known >= 0) return "\"\\/\b\f\n\r\t".charAt(known);
        String digits = at + 5 <= text.length() ? text.substring(at, at + 5) : "";
        if (!digits.matches("u[0-9a-fA-F]{4}")) throw wrong("an escape sequence");
        at += 4;
        return (char) Integer.parseInt(digits.substring(1), 16);
    }

    private Object word(String word, Object value) {
        if (!text.startsWith(word, at)) throw wrong("a value");
        at += word.length();
        return value;
    }

    private Object number() {
        int begin = at;
        while (at < text.length() && "+-.0123456789eE".indexOf(text.charAt(at)) >= 0) at++;
        String digits = text.substring(begin, at);
        if (!digits.matches("-?(0|[1-9][0-9]*)(\\.[0-9]+)?([eE][+-]?[0-9]+)?")) throw wrong("a value");
        if (payload) return new Numeral(digits);
        // (18 digits always fit.)
        if (digits.length() <= 18 && digits.matches("-?[0-9]+")) return Long.valueOf(digits);
        return new BigDecimal(digits);
    }

    /** The next character behind white space; 0 at the end. */
    private char peek() {
        while (at < text.length() && " \t\r\n".indexOf(text.charAt(at)) >= 0) at++;
        return at < text.length() ? text.charAt(at) : 0;
    }

    private void take(char expected) {
        if (peek() != expected) throw wrong("'" + expected + "'");
        at++;
    }

    private IllegalArgumentException wrong(String expected) {
        return new IllegalArgumentException("invalid JSON: expected " + expected + " at position " + at);
    }

    private static void write(Object value, StringBuilder out) {
        if (value instanceof Map<?, ?> members) {
            String separator = "{";
            for (Map.Entry<?, ?> member : members.entrySet()) {
                out.append(separator);
                write(String.valueOf(member.getKey()), out);
                write(member.getValue(), out.append(':'));
                separator = ",";
            }
            out.append(members.isEmpty() ? "{}" : "}");
        } else if (value instanceof Iterable<?> items) {
            String separator = "[";
            for (Object item : items) {
                write(item, out.append(separator));
                separator = ",";
            }
            out.append(separator.equals("[") ? "[]" : "]");
        } else if (value instanceof CharSequence characters) {
            write(characters, out);
        } else if (value == null || value instanceof Boolean || value instanceof Number number && Double.isFinite(number.doubleValue())) {
            out.append(value);
        } else {
            throw new IllegalArgumentException(value.getClass().getName() + " cannot be encoded as JSON");
        }
    }

    /** In ASCII alone: half a character stays what it is, and is refused by the service instead of becoming a question mark. */
    private static void write(CharSequence text, StringBuilder out) {
        out.append('"');
        text.chars().forEach(next -> {
            if (next == '"' || next == '\\') out.append('\\').append((char) next);
            else if (next < ' ' || next > '~') out.append(String.format("\\u%04x", next));
            else out.append((char) next);
        });
        out.append('"');
    }
}

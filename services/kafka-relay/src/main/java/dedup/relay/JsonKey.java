package dedup.relay;

import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonPointer;
import com.fasterxml.jackson.core.JsonToken;
import java.io.IOException;

/** Finds the string or integer at a JSON Pointer (RFC 6901). An integer keeps its digits as written. */
final class JsonKey {
    private static final JsonFactory JSON = new JsonFactory();

    private final JsonPointer pointer;

    JsonKey(String pointer) {
        this.pointer = JsonPointer.compile(pointer);
    }

    /** Reads the whole document, so that a truncated copy cannot use up the key of a later, intact one. */
    String find(String document) throws UnusableKeyException {
        try (JsonParser parser = JSON.createParser(document)) {
            if (parser.nextToken() != null) {
                String key = find(parser, pointer);
                if (parser.nextToken() == null) {
                    return require(key);
                }
            }
        } catch (IOException error) {
            // The parser's message quotes the payload, so it is not passed on.
        }
        throw new UnusableKeyException("the value is not valid JSON");
    }

    private String require(String key) throws UnusableKeyException {
        if (key == null) {
            throw new UnusableKeyException("the value has nothing at " + pointer);
        }
        return key;
    }

    /** Consumes the current value, and returns the key at {@code rest} within it, or null. */
    private String find(JsonParser parser, JsonPointer rest) throws IOException, UnusableKeyException {
        JsonToken token = parser.currentToken();
        if (rest.matches()) {
            if (token != JsonToken.VALUE_STRING && token != JsonToken.VALUE_NUMBER_INT) {
                throw new UnusableKeyException(pointer + " is not a string or an integer");
            }
            return parser.getText();
        }
        if (token == JsonToken.START_OBJECT) {
            return findInObject(parser, rest);
        }
        return token == JsonToken.START_ARRAY ? findInArray(parser, rest) : null;
    }

    private String findInObject(JsonParser parser, JsonPointer rest) throws IOException, UnusableKeyException {
        String key = null;
        boolean matched = false;
        for (String name = parser.nextFieldName(); name != null; name = parser.nextFieldName()) {
            parser.nextToken();
            if (!rest.matchesProperty(name)) {
                parser.skipChildren();
            } else if (matched) {
                throw new UnusableKeyException(pointer + " is ambiguous, because a member is repeated");
            } else {
                matched = true;
                key = find(parser, rest.tail());
            }
        }
        return key;
    }

    private String findInArray(JsonParser parser, JsonPointer rest) throws IOException, UnusableKeyException {
        String key = null;
        for (int index = 0; parser.nextToken() != JsonToken.END_ARRAY; index++) {
            if (rest.matchesElement(index)) {
                key = find(parser, rest.tail());
            } else {
                parser.skipChildren();
            }
        }
        return key;
    }
}

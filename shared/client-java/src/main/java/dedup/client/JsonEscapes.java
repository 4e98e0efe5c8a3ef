package dedup.client;

import com.fasterxml.jackson.core.SerializableString;
import com.fasterxml.jackson.core.io.CharacterEscapes;
import java.util.Arrays;
import java.util.HexFormat;

/** Adapts Jackson's handling of escape sequences, for writing and for reading. */
final class JsonEscapes extends CharacterEscapes {
    private static final long serialVersionUID = 1;

    private final int[] codes = standardAsciiEscapesForJSON();

    /** Writes every control character as a Unicode escape, so that all client versions store the same bytes. */
    JsonEscapes() {
        Arrays.fill(codes, 0, ' ', ESCAPE_STANDARD);
        codes[0x7f] = ESCAPE_STANDARD;
    }

    @Override
    public int[] getEscapeCodesForAscii() {
        return codes;
    }

    @Override
    public SerializableString getEscapeSequence(int character) {
        return null;
    }

    /**
     * Checks the Unicode escapes of a JSON text, and unescapes its surrogates.
     *
     * <p>Jackson accepts some non-ASCII characters as hexadecimal digits. It also rejects an escaped lone surrogate in
     * a member name, which would hide the key of an otherwise valid webhook payload.
     */
    static String prepare(String text) {
        StringBuilder prepared = new StringBuilder();
        int copied = 0;
        for (int at = text.indexOf('\\'); at >= 0; at = text.indexOf('\\', at + 2)) {
            if (!text.startsWith("u", at + 1)) continue;
            int end = at + 6;
            for (int digit = at + 2; digit < end; digit++) {
                if (digit >= text.length() || !HexFormat.isHexDigit(text.charAt(digit))) {
                    throw Json.invalid("expected an escape sequence", at + 1);
                }
            }
            char character = (char) HexFormat.fromHexDigits(text, at + 2, end);
            if (Character.isSurrogate(character)) {
                prepared.append(text, copied, at).append(character);
                copied = end;
            }
        }
        return copied == 0 ? text : prepared.append(text, copied, text.length()).toString();
    }
}

package dedup.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.math.BigDecimal;
import java.math.BigInteger;
import java.util.Arrays;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.Test;

/** Pins the behaviour that callers and stored results rely on, especially where Jackson's defaults differ. */
class JsonContractTest {
    private static String nested(int levels, String content) {
        return "[".repeat(levels) + content + "]".repeat(levels);
    }

    private static IllegalArgumentException assertInvalid(String text) {
        return assertThrows(IllegalArgumentException.class, () -> Json.read(text), text);
    }

    @Test
    void integersOfUpTo18CharactersAreLongs() {
        for (String text : List.of("0", "-0", "7", "999999999999999999", "-99999999999999999")) {
            assertEquals(Long.valueOf(text), Json.read(text));
        }
    }

    @Test
    void otherNumbersKeepTheirDigitsAndScale() {
        for (String text :
                List.of("1000000000000000000", "-100000000000000000", "1.10", "-0.0", "1e2", "1E+400", "0.1e-400")) {
            assertEquals(new BigDecimal(text), Json.read(text));
        }
        assertThrows(NumberFormatException.class, () -> Json.read("1e99999999999"));
    }

    @Test
    void payloadNumbersKeepTheirText() {
        for (String text : List.of("-0", "1.10", "1E+2", "1e99999999999", "9".repeat(100_000))) {
            assertEquals(List.of(new Json.Numeral(text)), Json.readPayload("[" + text + "]"));
        }
    }

    @Test
    void aValueMayBeInside100Containers() {
        for (String text : List.of(nested(100, "1"), nested(100, "[]"), nested(100, "{}"))) {
            assertEquals(text, Json.write(Json.read(text)));
        }
        assertInvalid(nested(101, "1"));
        assertInvalid(nested(100, "{\"a\":1}"));
        assertInvalid("[".repeat(100_000));
    }

    @Test
    void aPayloadValueMayBeInside1000Containers() {
        assertEquals(nested(1_001, ""), Json.write(Json.readPayload(nested(1_001, ""))));
        assertThrows(IllegalArgumentException.class, () -> Json.readPayload(nested(1_001, "1")));
    }

    @Test
    void loneSurrogatesSurvive() {
        assertEquals(Map.of("\udc00", "\ud800x"), Json.read("{\"\\udc00\":\"\\ud800x\"}"));
        assertEquals(Map.of("\udc00", "\ud800x"), Json.read("{\"\udc00\":\"\ud800x\"}"));
        assertEquals("{\"\\udc00\":\"\\ud800x\"}", Json.write(Map.of("\udc00", "\ud800x")));
    }

    @Test
    void onlyPayloadsMayRepeatAMember() {
        assertInvalid("{\"a\":null,\"\\u0061\":null}");
        assertEquals("{\"a\":true,\"b\":null}", Json.write(Json.readPayload("{\"a\":false,\"b\":null,\"a\":true}")));
    }

    @Test
    void largeValuesAreRead() {
        String digits = "9".repeat(5_000);
        assertEquals(new BigDecimal(digits), Json.read(digits));
        Map<String, String> large = Map.of("n".repeat(100_000), "v".repeat(20_000_001));
        assertTrue(large.equals(Json.read(Json.write(large))));
    }

    @Test
    void namesWithTheSameHashAreRead() {
        Map<String, Object> members = new LinkedHashMap<>();
        for (int n = 1_024; n < 2_048; n++) {
            // These two pairs collide in Jackson's table of names.
            members.put(Integer.toBinaryString(n).replace("0", "Ab").replace("1", "BA"), true);
        }
        assertEquals(members, Json.read(Json.write(members)));
    }

    @Test
    void onlyWhitespaceMaySurroundTheValue() {
        assertEquals(1L, Json.read(" \t\r\n1 \t\r\n"));
        for (String text :
                List.of(" ", "1 2", "{}{}", "[]]", "null,", "\"a\"\"b\"", "1//", "\ufeff1", "1\f", "\u001e1")) {
            assertInvalid(text);
        }
    }

    @Test
    void unicodeEscapesTakeOnlyAsciiDigits() {
        // The low byte of U+0130 is the digit 0.
        assertInvalid("\"\\u004\u0130\"");
        assertInvalid("{\"\\u\u0130041\":1}");
        assertEquals("\\u004\u0130", Json.read("\"\\\\u004\u0130\""));
    }

    @Test
    void errorsGiveAPositionButNoContent() {
        for (String text : List.of(
                "secret", "[\"secret\" secret]", "{\"secret\":1,\"secret\":2}", "{\"secret\":\"secret", "1 secret")) {
            IllegalArgumentException error = assertInvalid(text);
            assertTrue(error.getMessage().matches("invalid JSON: .* at position [0-9]+"), error.getMessage());
            assertFalse(error.getMessage().contains("secret"), error.getMessage());
            assertNull(error.getCause());
            assertEquals(0, error.getSuppressed().length);
        }
    }

    @Test
    void containersWithContentAreUnmodifiable() {
        assertThrows(UnsupportedOperationException.class, ((List<?>) Json.read("[1]"))::clear);
        assertThrows(UnsupportedOperationException.class, ((Map<?, ?>) Json.read("{\"a\":1}"))::clear);
    }

    @Test
    void everyCharacterHasOneSpelling() {
        for (int code = 0; code <= Character.MAX_VALUE; code++) {
            String text = String.valueOf((char) code);
            String escaped = code == '"' || code == '\\' ? "\\" + text : text;
            if (code < ' ' || code > '~') escaped = String.format("\\u%04x", code);
            assertEquals("{\"" + escaped + "\":\"" + escaped + "\"}", Json.write(Map.of(text, text)));
        }
    }

    @Test
    void resultsAreStoredWithTheSameBytes() throws Exception {
        List<Object> values = Arrays.asList(
                new BigDecimal("1.10"),
                new BigDecimal("1E+3"),
                BigInteger.TEN.pow(20),
                1e21,
                -0.0,
                0.1f,
                (byte) 1,
                new AtomicLong(2),
                new StringBuilder("</a>\n"),
                null,
                Collections.singletonMap(null, Map.of(1, false)));
        assertEquals(
                "[1.10,1E+3,100000000000000000000,1.0E21,-0.0,0.1,1,2,\"</a>\\u000a\",null,{\"null\":{\"1\":false}}]",
                StoredResult.encode(values).text());
    }

    @Test
    void unsupportedValuesNameTheirClass() {
        for (Object value : List.of(Float.POSITIVE_INFINITY, new BigDecimal("1e400"), 'a', new int[0])) {
            Exception error =
                    assertThrows(IllegalArgumentException.class, () -> Json.write(Map.of("a", List.of(value))));
            assertEquals(value.getClass().getName() + " cannot be encoded as JSON", error.getMessage());
        }
    }
}

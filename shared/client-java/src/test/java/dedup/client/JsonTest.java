package dedup.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.math.BigDecimal;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;

public class JsonTest {
    @Test
    public void testReads() {
        Map<String, Object> object = Map.of("a", List.of(1L, new BigDecimal("-2.5e3"), true), "b", Map.of());
        assertEquals(object, Json.read(" {\"a\" : [1,-2.5e3, true],\n\"b\":{}} "));
        assertEquals("\"\\/\b\f\n\r\té\uD83D\uDE00", Json.read("\"\\\"\\\\\\/\\b\\f\\n\\r\\t\\u00e9\\ud83d\\uDE00\""));
        assertEquals(new BigDecimal("9223372036854775808"), Json.read("9223372036854775808"));
        assertNull(Json.read("null"));
        assertEquals(List.of(), Json.read("[ ]"));
    }

    /** Seen to fail with repeated members, and with a zero byte behind the end. */
    @Test
    public void testRefuses() {
        for (String text : List.of("", "{", "{}x", "[1,]", "[1 2]", "{\"a\":1,\"a\":2}", "{\"a\"}", "{a:1}", "'a'", "\"a", "\"\n\"",
                "\"\\x\"", "\"\\u12g4\"", "\"\\u12\"", "01", "1.", ".5", "+1", "-", "1e", "NaN", "nul", "tru", "{}\0",
                "[".repeat(200) + "]".repeat(200))) {
            assertThrows(IllegalArgumentException.class, () -> Json.read(text));
        }
    }

    @Test
    public void testWrites() {
        assertEquals("{\"a\":[1,2.5,null,false],\"b\":{},\"c\":[]}", Json.write(Json.read("{\"a\":[1,2.5,null,false],\"b\":{},\"c\":[]}")));
        String text = "\"\\ \u0001\n é \uD83D\uDE00 \uD800";
        assertEquals("\"\\\"\\\\ \\u0001\\u000a \\u00e9 \\ud83d\\ude00 \\ud800\"", Json.write(text));
        assertEquals(text, Json.read(Json.write(text)));
        assertThrows(IllegalArgumentException.class, () -> Json.write(Double.NaN));
        assertThrows(IllegalArgumentException.class, () -> Json.write(new Object()));
    }
}

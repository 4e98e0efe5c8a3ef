package dedup.relay;

import static dedup.relay.Fixtures.record;
import static dedup.relay.Fixtures.utf8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.nio.charset.StandardCharsets;
import java.util.HexFormat;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

class KeyExtractorTest {
    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
        /id      | {"id":"007"}                               | 007
        /id      | {"id":123456789012345678901234567890}      | 123456789012345678901234567890
        /id      | {"id":-0}                                  | -0
        /id      | {"x":{"id":1},"y":[{"id":2}],"id":3,"z":4} | 3
        /id      | {"id":"\\u00e9\\ud83d\\ude00"}             | é😀
        /a/1/b   | {"a":[{"b":"no"},{"b":"yes"},[]]}          | yes
        /0       | {"0":"member"}                             | member
        /a~1b/~0 | {"a/b":{"~":"escaped"}}                    | escaped
        ''       | "whole"                                    | whole
        """)
    void findsJsonKeys(String pointer, String json, String key) throws UnusableKeyException {
        assertEquals(key, KeyExtractor.parse("json:" + pointer, null).extract(record(null, utf8(json))));
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
        {"id":1.0}       | /id is not a string or an integer
        {"id":1e3}       | /id is not a string or an integer
        {"id":true}      | /id is not a string or an integer
        {"id":null}      | /id is not a string or an integer
        {"id":{}}        | /id is not a string or an integer
        {"other":1}      | the value has nothing at /id
        [1]              | the value has nothing at /id
        {"id":1,"id":2}  | /id is ambiguous, because a member is repeated
        {"id":1,"x":     | the value is not valid JSON
        {"id":1} {}      | the value is not valid JSON
        [1,              | the value is not valid JSON
        ''               | the value is not valid JSON
        {"id":" "}       | the key is blank
        {"id":"a\\u0000"} | the key contains a control character or an unpaired surrogate
        {"id":"\\ud83d"} | the key contains a control character or an unpaired surrogate
        """)
    void rejectsUnusableJson(String json, String message) {
        assertEquals(message, error("json:/id", record(null, utf8(json))));
    }

    @Test
    void rejectsTombstonesDeepNestingAndOtherEncodings() {
        assertEquals("the value is missing", error("json:/id", record(utf8("k"), null)));
        assertEquals("the value is not valid JSON", error("json:/id", record(null, utf8("[".repeat(100_000)))));
        byte[] utf16 = "{\"id\":1}".getBytes(StandardCharsets.UTF_16LE);
        assertEquals("the value is not valid JSON", error("json:/id", record(null, utf16)));
    }

    @ParameterizedTest
    @ValueSource(strings = {"ff", "c0af", "eda080", "e282"})
    void rejectsInvalidUtf8(String hex) {
        assertEquals(
                "the record key is not UTF-8",
                error("record", record(HexFormat.of().parseHex(hex), null)));
    }

    @Test
    void acceptsAnEncodedReplacementCharacter() throws UnusableKeyException {
        assertEquals("\uFFFD", KeyExtractor.parse("record", null).extract(record(utf8("\uFFFD"), null)));
    }

    @Test
    void rejectsHugeKeys() {
        assertEquals("the key is too long", error("record", record(utf8("k".repeat(5_000)), null)));
    }

    @Test
    void usesTheLastHeaderAndAddsTheRegion() throws UnusableKeyException {
        ConsumerRecord<byte[], byte[]> record = record(null, null);
        assertEquals("the header id is missing", error("header:id", record));
        record.headers().add("id", utf8("old")).add("id", utf8("us:new"));
        assertEquals("eu:us:new", KeyExtractor.parse("header:id", "eu").extract(record));
    }

    @ParameterizedTest
    @ValueSource(strings = {"", "value", "header:", "json:id", "json:$.id", "json:/a~2"})
    void rejectsUnknownSources(String option) {
        assertThrows(IllegalArgumentException.class, () -> KeyExtractor.parse(option, null));
    }

    private static String error(String option, ConsumerRecord<byte[], byte[]> record) {
        KeyExtractor keys = KeyExtractor.parse(option, null);
        return assertThrows(UnusableKeyException.class, () -> keys.extract(record))
                .getMessage();
    }
}

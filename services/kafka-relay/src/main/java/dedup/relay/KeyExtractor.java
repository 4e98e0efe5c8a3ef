package dedup.relay;

import java.nio.ByteBuffer;
import java.nio.charset.CharacterCodingException;
import java.nio.charset.StandardCharsets;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.header.Header;

/** Reads the dedup key from a record's key, a header or its JSON value. */
final class KeyExtractor {
    /** Only bounds the size of a request. The service enforces its own, lower limit. */
    private static final int KEY_CHARS_MAX = 4_096;

    private interface Source {
        String read(ConsumerRecord<byte[], byte[]> record) throws UnusableKeyException;
    }

    private final Source source;
    private final String prefix;

    private KeyExtractor(Source source, String region) {
        this.source = source;
        this.prefix = region == null ? "" : region + ":";
    }

    /** @param region the prefix to add, or null */
    static KeyExtractor parse(String option, String region) {
        if (option.equals("record")) {
            return new KeyExtractor(record -> decode(record.key(), "the record key"), region);
        }
        if (option.matches("header:.+")) {
            String name = option.substring("header:".length());
            String subject = "the header " + name;
            return new KeyExtractor(record -> decode(lastHeader(record, name), subject), region);
        }
        if (option.matches("json:(/([^~]|~[01])*)?")) {
            JsonKey json = new JsonKey(option.substring("json:".length()));
            return new KeyExtractor(record -> json.find(decode(record.value(), "the value")), region);
        }
        throw new IllegalArgumentException("--key must be record, header:NAME or json:POINTER, such as json:/order/id");
    }

    String extract(ConsumerRecord<byte[], byte[]> record) throws UnusableKeyException {
        String key = source.read(record);
        if (key.isBlank()) {
            throw new UnusableKeyException("the key is blank");
        }
        if (key.length() > KEY_CHARS_MAX) {
            throw new UnusableKeyException("the key is too long");
        }
        for (int index = 0; index < key.length(); ) {
            int codePoint = key.codePointAt(index);
            // A JSON escape can produce half a surrogate pair, which has no UTF-8 form.
            if (Character.isISOControl(codePoint) || Character.getType(codePoint) == Character.SURROGATE) {
                throw new UnusableKeyException("the key contains a control character or an unpaired surrogate");
            }
            index += Character.charCount(codePoint);
        }
        return prefix.concat(key);
    }

    private static byte[] lastHeader(ConsumerRecord<byte[], byte[]> record, String name) {
        Header header = record.headers().lastHeader(name);
        return header == null ? null : header.value();
    }

    /** Lenient decoding would map different binary keys to the same text. */
    private static String decode(byte[] bytes, String subject) throws UnusableKeyException {
        if (bytes == null) {
            throw new UnusableKeyException(subject + " is missing");
        }
        String text = new String(bytes, StandardCharsets.UTF_8);
        // The slower strict decoder is needed only if the fast one may have replaced something.
        if (text.indexOf('\uFFFD') >= 0) {
            try {
                StandardCharsets.UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes));
            } catch (CharacterCodingException error) {
                throw new UnusableKeyException(subject + " is not UTF-8");
            }
        }
        return text;
    }
}

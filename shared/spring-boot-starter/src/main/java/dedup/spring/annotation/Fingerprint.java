package dedup.spring.annotation;

import com.fasterxml.jackson.databind.JsonMappingException;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.exc.InvalidDefinitionException;
import java.io.IOException;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.HexFormat;

/**
 * The digest of a payload's JSON.
 *
 * @param former the digest of earlier releases, which ignored the content of opaque types; null if it is the same
 */
record Fingerprint(String current, String former) {
    static final Fingerprint NONE = new Fingerprint(null, null);

    /** @throws IllegalArgumentException if the value cannot be serialized */
    static Fingerprint of(Object value) {
        OpaqueTypes.Sighting opaque = new OpaqueTypes.Sighting();
        String current;
        try {
            current = digest(Mappers.FINGERPRINTS, value, opaque);
        } catch (IOException error) {
            throw new IllegalArgumentException(error);
        }
        try {
            String former = opaque.seen ? digest(Mappers.PLAIN, value, opaque) : current;
            return new Fingerprint(current, former.equals(current) ? null : former);
        } catch (IOException neverStored) {
            return new Fingerprint(current, null);
        }
    }

    /** Whether the value's own class is the obstacle, and not something that this value contains. */
    static boolean isUnsupportedType(Object value) {
        try {
            digest(Mappers.FINGERPRINTS, value, new OpaqueTypes.Sighting());
            return false;
        } catch (IOException error) {
            return error instanceof InvalidDefinitionException definition
                    && definition.getPath().isEmpty();
        }
    }

    private static String digest(ObjectMapper mapper, Object value, OpaqueTypes.Sighting opaque) throws IOException {
        try {
            byte[] json = mapper.writer()
                    .with(SerializationFeature.ORDER_MAP_ENTRIES_BY_KEYS)
                    .withAttribute(OpaqueTypes.Sighting.class, opaque)
                    .writeValueAsBytes(value);
            return "sha256:"
                    + HexFormat.of()
                            .formatHex(MessageDigest.getInstance("SHA-256").digest(json));
        } catch (NoSuchAlgorithmException | RuntimeException | StackOverflowError error) {
            throw new JsonMappingException(null, "cannot compute the fingerprint", error);
        }
    }
}

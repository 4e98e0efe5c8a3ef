package dedup.client;

import java.nio.charset.StandardCharsets;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.HexFormat;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** How requests with the {@code Idempotency-Key} header of the IETF draft are claimed: tests/clients/idempotency.json holds all clients to it. */
final class Requests {
    private static final Pattern QUOTED = Pattern.compile("\"((?:[^\"\\\\]|\\\\[\"\\\\])*)\"\\s*(?:;.*)?", Pattern.DOTALL);
    /** Of a caller's digest, in a key: 128 bits. */
    private static final int CALLER_DIGITS = 32;

    private Requests() {}

    /** The key in the header's value: a quoted string (RFC 8941), whose parameters mean nothing, or as many send it, without quotes. */
    static String read(String value) {
        String key = value.strip();
        if (key.startsWith("\"")) {
            Matcher quoted = QUOTED.matcher(key);
            key = quoted.matches() ? quoted.group(1).replaceAll("\\\\(.)", "$1") : "";
        }
        if (key.isBlank()) throw new IllegalArgumentException("the value of Idempotency-Key is no key");
        return key;
    }

    /** The caller's name may be a secret, and keys are shown to operators. */
    static String key(String region, String caller, String key) {
        String prefix = region == null ? "" : region + ":";
        return prefix + digest(caller.getBytes(StandardCharsets.UTF_8)).substring(0, CALLER_DIGITS) + "/" + key;
    }

    static String fingerprint(String method, String target, byte[] body) {
        // A query that is empty is none.
        String sent = target.endsWith("?") && target.indexOf('?') == target.length() - 1 ? target.substring(0, target.length() - 1) : target;
        // The third line is for those who do not know their callers.
        return "sha256:" + digest((method + "\n" + sent + "\n\n").getBytes(StandardCharsets.UTF_8), body);
    }

    private static String digest(byte[]... parts) {
        try {
            MessageDigest digest = MessageDigest.getInstance("SHA-256");
            for (byte[] part : parts) digest.update(part);
            return HexFormat.of().formatHex(digest.digest());
        } catch (NoSuchAlgorithmException impossible) {
            throw new IllegalStateException("every Java has SHA-256", impossible);
        }
    }
}

package dedup.client;

import java.nio.charset.Charset;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;
import java.util.function.Predicate;

/**
 * The additional rules for the claim of an HTTP request; see docs/reference/http-idempotency.md.
 *
 * @param legacyFingerprint the fingerprint that release 0ba50d2 computed, or null if none applies
 * @param hasCaller whether the key is private to one caller
 * @param releases whether a response status releases the key
 * @param headerCharset how the application's header values map to bytes
 */
record HttpRules(String legacyFingerprint, boolean hasCaller, Predicate<Integer> releases, Charset headerCharset) {
    static final Set<Integer> RELEASE_STATUSES = Set.of(307, 308, 401, 403, 408, 425, 429, 503);

    HttpRules withoutLegacyFingerprint() {
        return new HttpRules(null, hasCaller, releases, headerCharset);
    }

    /** Withholds a stored response that may belong to another request. */
    ClaimDecision review(ClaimDecision decision, String fingerprint) {
        if (!(decision instanceof Refusal.Duplicate duplicate)) return decision;
        Object stored = Fields.object(Fields.object(duplicate.raw().get("result")).get("headers")).get(StoredHeaders.FINGERPRINT);
        boolean verified = stored != null ? stored.equals(fingerprint) : hasCaller || new Fields(duplicate.raw()).flag("fingerprint_checked");
        if (verified || fingerprint == null) return decision;
        Map<String, Object> raw = new LinkedHashMap<>(duplicate.raw());
        raw.remove("result");
        if (stored != null) raw.put("verdict", "mismatch");
        return ClaimDecision.read(Collections.unmodifiableMap(raw));
    }
}

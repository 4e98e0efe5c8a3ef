package dedup.client;

import java.util.Locale;
import java.util.Map;

/** What is known about the handler of a released claim. */
public enum ReleaseKind {
    /** No handler ever ran under this grant. The key's earlier record is restored, and no attempt is used. */
    NOT_STARTED,
    /** The handler ran and certainly had no effect. The key can be claimed again, even with {@code on_failure: hold}. */
    NO_EFFECT,
    /** The handler failed. The topic's {@code on_failure} decides whether it runs again. */
    FAILED;

    /** Returns the request's fields. */
    Map<String, Object> write() {
        return Map.of("kind", name().toLowerCase(Locale.ROOT));
    }
}

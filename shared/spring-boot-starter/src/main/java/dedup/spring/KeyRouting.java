package dedup.spring;

/**
 * Decides who is at fault when a key has no usable region prefix. A missing {@code dedup.region} looks the same as one
 * bad id, until another key of the method has been accepted.
 */
final class KeyRouting {
    private final boolean prefixIsConfigured;
    private volatile boolean hasWorked;

    KeyRouting(boolean prefixIsConfigured) {
        this.prefixIsConfigured = prefixIsConfigured;
    }

    void noteAccepted() {
        hasWorked = true;
    }

    Verdict unroutable(String key, RetryLaterException misconfigured) {
        return hasWorked && !prefixIsConfigured
                ? Verdicts.invalid(key, misconfigured.getMessage())
                : new Verdict.Hold(misconfigured);
    }
}

package dedup.spring.verdict;

import dedup.spring.RetryLaterException;

/**
 * Decides who is at fault when a key has no usable region prefix. A missing {@code dedup.region} looks the same as one
 * bad id, until another key of the method has been accepted.
 */
public final class KeyRouting {
    private final boolean prefixIsConfigured;
    private volatile boolean hasWorked;

    public KeyRouting(boolean prefixIsConfigured) {
        this.prefixIsConfigured = prefixIsConfigured;
    }

    public void noteAccepted() {
        hasWorked = true;
    }

    public Verdict unroutable(String key, RetryLaterException misconfigured) {
        return hasWorked && !prefixIsConfigured
                ? Verdicts.invalid(key, misconfigured.getMessage())
                : new Verdict.Hold(misconfigured);
    }
}

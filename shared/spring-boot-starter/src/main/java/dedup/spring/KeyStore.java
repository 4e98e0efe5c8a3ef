package dedup.spring;

import dedup.client.StoredResult;
import java.util.List;

/** Records keys, through the service or in the application's transaction. */
interface KeyStore {
    /** The batch limit of the REST API and of {@code dedup.check_many}. */
    int KEYS_MAX = 1_000;

    /**
     * Reserves the new keys among distinct messages, in order, up to the first one that must be held.
     *
     * @throws RetryLaterException if nothing could be decided
     */
    Attempt begin(List<Message> messages);

    /** Reserved keys. The caller ends an attempt with exactly one of the methods that return nothing. */
    interface Attempt {
        /** Verdicts for at least the first message. Only the last one can be a {@link Verdict.Hold}. */
        List<Verdict> verdicts();

        /**
         * Records the reserved keys of the first {@code count} messages as processed, and gives up the others.
         *
         * @param result null to store none
         */
        void succeed(int count, StoredResult result);

        /** Records a permanent failure, if the store can do so without committing the method's writes. */
        void failPermanently(StoredResult result);

        void fail(Throwable error);
    }
}

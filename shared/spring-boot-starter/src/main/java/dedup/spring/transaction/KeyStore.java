package dedup.spring.transaction;

import dedup.client.StoredResult;
import dedup.spring.CurrentClaim;
import dedup.spring.verdict.Message;
import dedup.spring.verdict.Verdict;
import java.util.List;

/** Records keys, through the service or in the application's transaction. */
public interface KeyStore {
    /** The batch limit of the REST API and of {@code dedup.check_many}. */
    int KEYS_MAX = 1_000;

    /**
     * Reserves the new keys among distinct messages, in order, up to the first whose verdict ends the slice.
     *
     * @throws RetryLaterException if nothing could be decided
     */
    Attempt begin(List<Message> messages);

    /** Reserved keys. The caller ends an attempt with exactly one of the methods that return nothing. */
    interface Attempt {
        /** Verdicts for at least the first message. Only the last one can end the slice. */
        List<Verdict> verdicts();

        /** The claims of the messages that run. */
        List<CurrentClaim> claims();

        /**
         * Records the reserved keys of the first {@code count} messages as processed, and gives up the others.
         *
         * @param result null to store none
         */
        void succeed(int count, StoredResult result);

        /** Records a permanent failure, if the store can do so without committing the method's writes. */
        default void failPermanently(StoredResult result) {
            fail(new IllegalStateException("the method failed permanently"));
        }

        void fail(Throwable error);

        /** Gives up the keys after an error that kept the method from starting. */
        default void failBeforeStart(Throwable error) {
            fail(error);
        }

        /** Whether the attempt's own transaction can only roll back, because a call inside it has failed. */
        default boolean isRollbackOnly() {
            return false;
        }

        /**
         * Records the keys of the first {@code finished} messages as processed, and gives up the others.
         *
         * @param finished zero, or in claim mode the same as {@code failed}
         * @param failed the position of the message that caused the error
         */
        default void failAt(int finished, int failed, Throwable error) {
            fail(error);
        }

        /** Whether a redelivery would skip the keys that {@link #succeed} recorded. */
        default boolean isRecorded() {
            return true;
        }
    }
}

package dedup.spring;

import dedup.client.StoredResult;

/** What to do with one message. */
sealed interface Verdict {
    Verdict RUN = new Run();

    record Run() implements Verdict {}

    /** @param result null if none is stored */
    record Skip(StoredResult result) implements Verdict {}

    record Hold(RetryLaterException error) implements Verdict {}

    record Reject(MessageRejectedException error) implements Verdict {}
}

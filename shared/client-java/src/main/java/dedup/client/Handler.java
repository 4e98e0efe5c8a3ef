package dedup.client;

/** The work that {@link DedupClient#processOnce} runs while it holds a claim. */
@FunctionalInterface
public interface Handler<T> {
    /**
     * Returns the result for {@link StoredResult#of} to store. A future is awaited; a lazy value such as a stream is
     * rejected.
     *
     * <p>The client waits for a {@code Future} or {@code CompletionStage} without a limit, so add {@code orTimeout}.
     * Convert a Vert.x, Scala or Kotlin future to a {@code CompletionStage}. It waits up to 30 seconds for a
     * {@code Thread} or {@code Process}, after which the outcome is unknown. Redirect a process's output, because a
     * full pipe blocks it; its exit status is not checked. After a rejected value, the outcome is unknown and the
     * advice is {@link Advice#STOP}.
     *
     * <p>If the result cannot be encoded, the key still completes, and the client logs a warning. An HTTP request then
     * gets 500, and its retries get 410. Encode such a value yourself, and return a {@link StoredResult}.
     */
    T handle(Work work) throws Exception;
}

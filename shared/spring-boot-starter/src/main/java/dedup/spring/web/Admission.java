package dedup.spring.web;

import dedup.client.IdempotentEndpoint.Response;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;

/**
 * Holds the claim of one request. The endpoint keeps a claim for the length of one call, but a servlet response can
 * span several dispatches and threads. That call therefore runs on its own thread and waits there for the response.
 */
final class Admission {
    interface EndpointCall {
        Response handle(Callable<Response> application) throws Exception;
    }

    private final CompletableFuture<Void> granted = new CompletableFuture<>();
    private final CompletableFuture<Response> produced = new CompletableFuture<>();
    private final CompletableFuture<Response> returned = new CompletableFuture<>();

    Admission(Executor executor, RequestEvents events, EndpointCall call) {
        executor.execute(() -> {
            try {
                Response response = call.handle(this::awaitApplication);
                if (granted.isDone()) events.onResponse(response);
                returned.complete(response);
            } catch (Throwable error) {
                if (granted.isDone()) events.onFailure();
                returned.completeExceptionally(error);
            }
        });
    }

    /** Returns the replay or problem, or empty if the claim was granted. */
    Optional<Response> await() {
        CompletableFuture.anyOf(granted, returned).join();
        return granted.isDone() ? Optional.empty() : Optional.of(returned.join());
    }

    /** Ends the claim with a response, and returns whether the service recorded that. */
    boolean finish(Response response) {
        produced.complete(response);
        return returned.handle((sent, error) -> error == null && !sent.headers().containsKey(Replies.ENFORCED))
                .join();
    }

    /** Releases the key, unless the error means that the outcome is unknown. */
    void fail(Throwable error) {
        produced.completeExceptionally(error);
        returned.exceptionally(rethrown -> null).join();
    }

    /** Ends the claim with this response, unless it ends in another way before the delay has passed. */
    void finishAfter(Duration delay, Response response) {
        produced.completeOnTimeout(response, delay.toMillis(), TimeUnit.MILLISECONDS);
    }

    boolean hasEnded() {
        return produced.isDone();
    }

    private Response awaitApplication() throws Exception {
        granted.complete(null);
        try {
            return produced.get();
        } catch (ExecutionException failed) {
            throw failed.getCause() instanceof Exception cause ? cause : failed;
        }
    }
}
